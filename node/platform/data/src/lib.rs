//! The data directory of a node. Every store is opened through it, so all follow the same rules:
//!
//! | a file that is | is |
//! |---|---|
//! | absent | an empty store |
//! | damaged | put aside, and the store begins anew |
//! | of a newer format, or unreadable because of an I/O error | left in place, and not overwritten |
//! | another node's | used, deleted or put aside, as the table of [`StoreKind`] says |
//! | temporary | deleted after a start, and by each erasure |
//!
//! A file that the node cannot read stays only until erasure or residency may require its deletion.

mod directory;
mod disk_id;
mod erasure;
mod format;
mod kind;
mod state_file;
mod store;
#[cfg(test)]
mod tests;

pub use directory::DataDirectory;
pub use disk_id::DiskId;
pub use erasure::{ErasureError, ErasureOrder, ErasureOrders, ErasureRound};
pub use format::{Invalid, Loaded};
pub use kind::{Residency, StoreKind, Subject};
pub use state_file::StateFile;
pub use store::{Change, Retirement, Store, StoreFault};
