//! Lists that clients can watch. Each node maintains lists of its own state, and collects those of the
//! whole fleet only while a client or a scraper reads them.

use std::sync::Arc;

use graticule_node_mesh::framing::AdminAnswer;

use super::AdminState;

mod collector;
mod diagnosis;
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

/// Returns whether a call from another node is for the metric of problems, and so needs no token.
pub(super) fn is_for_metrics(path: &str) -> bool {
    path == export::SERIES_PATH || report::is_for_metrics(path)
}

/// Responds to a call from another node. Returns `None` if the call is not for a list.
pub(super) async fn answer_remote(state: &Arc<AdminState>, path: &str) -> Option<AdminAnswer> {
    if path == export::SERIES_PATH {
        return Some(export::answer_remote(state).await);
    }
    report::answer_remote(state, path).await
}
