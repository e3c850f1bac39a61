//! Lists that clients can watch. Each node maintains lists of its own state, and collects those of the
//! whole fleet only while a client reads them.

mod collector;
mod diagnosis;
mod fleet;
mod own;
mod part;
mod rates;
mod registry;
mod report;
mod subscription;

pub(super) use fleet::FleetList;
pub use own::OwnLists;
pub(super) use own::{Audience, ListKey};
pub(super) use rates::sample_rates;
pub use registry::FleetLists;
pub(super) use report::answer_remote;
pub(super) use subscription::{WATCHERS_MAX, watch};
