//! What the nodes of a fleet agree on: the history of documents, the leases of budgets, and the counts of quotas.

mod codec;
pub mod count;
pub mod fleet_clock;
pub mod history;
pub mod lease;
pub mod quota;
pub mod raft;
pub mod replication;

pub use codec::CodecError;
