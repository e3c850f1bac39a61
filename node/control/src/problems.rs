//! The errors that several calls of operators, tenants and other nodes have, in the format of RFC 9457.

use std::fmt::Display;

use graticule_node_api::Problem;
use graticule_node_policy::policy::{TenantId, TenantIndex};
use graticule_node_routing::decide::Snapshot;

mod kinds;

pub use kinds::ProblemKind;

/// Returns the error for an invalid query.
pub fn bad_query(detail: impl Display) -> Problem {
    ProblemKind::BadQuery.with(detail)
}

/// Returns the error of a node that takes no part in a history.
pub fn no_history() -> Problem {
    let detail =
        "this node reads its documents from a directory; add `[history]` with `root` to its node.toml";
    ProblemKind::NoHistory.with(detail)
}

/// Returns the error for a panic on the background thread.
pub fn panicked() -> Problem {
    let detail = "the computation of the response panicked; see the log of this node";
    ProblemKind::Panicked.with(detail)
}

/// Returns the error for a query that names a node which gossip does not know.
pub fn unknown_node(node: impl Display) -> Problem {
    let detail = format!("this node knows no node `{node}`; run `graticule status` to list the known ones");
    ProblemKind::UnknownNode.with(detail)
}

/// Returns the error for a query that needs a live node of a region.
pub fn no_live_node(region: impl Display) -> Problem {
    ProblemKind::UnknownRegion.with(format!(
        "this node knows no live node of region `{region}`; run `graticule status` to list the known ones"
    ))
}

/// Returns the tenant that a query names.
pub fn tenant_index(snapshot: &Snapshot, id: &str) -> Result<TenantIndex, Problem> {
    let unknown = |detail: String| ProblemKind::UnknownTenant.with(detail);
    let id = id.parse::<TenantId>().map_err(|error| unknown(error.to_string()))?;
    snapshot.policy.tenant_by_id(&id).ok_or_else(|| unknown(format!("no document has id `{id}`")))
}
