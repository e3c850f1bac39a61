//! Lists that clients can watch. Each node maintains lists of its own state, and collects those of the
//! whole fleet only while a client or a scraper reads them.

use std::sync::Arc;

use graticule_node_control::peer_calls::CallRouter;

use super::AdminState;

mod collector;
mod diagnosis;
mod erasure;
mod export;
mod fleet;
mod own;
mod part;
mod rates;
mod registry;
mod report;
mod subscription;

pub(super) use export::export_problems;
pub(super) use fleet::FleetList;
pub use own::OwnLists;
pub(super) use own::{Audience, ListKey};
pub(super) use rates::sample_rates;
pub use registry::FleetLists;
pub(super) use subscription::{WATCHERS_MAX, watch};

/// Lets other nodes read the lists of this one.
pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, export::answer_peer);
    router.add(state, report::answer_peer);
}
