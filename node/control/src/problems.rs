//! The errors that several calls of operators, tenants and other nodes have, in the format of RFC 9457.

use std::fmt::Display;

use graticule_node_api::Problem;
use graticule_node_policy::policy::{TenantId, TenantIndex};
use graticule_node_routing::decide::Snapshot;

/// Returns the problem with the type `urn:graticule:admin:KIND`.
pub fn problem(status: u16, kind: &str, title: &str, detail: String) -> Problem {
    Problem { r#type: format!("urn:graticule:admin:{kind}"), title: title.to_owned(), status, detail }
}

/// Returns the error for an invalid query.
pub fn bad_query(detail: impl Display) -> Problem {
    problem(400, "bad-query", "Bad query", detail.to_string())
}

/// Returns the error of a node that takes no part in a history.
pub fn no_history() -> Problem {
    let detail =
        "this node reads its documents from a directory; add `[history]` with `root` to its node.toml";
    problem(409, "no-history", "No history", detail.to_owned())
}

/// Returns the error for a panic on the background thread.
pub fn panicked() -> Problem {
    let detail = "the computation of the response panicked; see the log of this node".to_owned();
    problem(500, "panicked", "Internal error", detail)
}

/// Returns the tenant that a query names.
pub fn tenant_index(snapshot: &Snapshot, id: &str) -> Result<TenantIndex, Problem> {
    let unknown = |detail: String| problem(404, "unknown-tenant", "Unknown tenant", detail);
    let id = id.parse::<TenantId>().map_err(|error| unknown(error.to_string()))?;
    snapshot.policy.tenant_by_id(&id).ok_or_else(|| unknown(format!("no document has id `{id}`")))
}
