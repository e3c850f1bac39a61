//! The response to a change with `require_all` that some nodes have not confirmed.

use axum::body::to_bytes;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use graticule_gossip_core::NodeName;
use graticule_node_api::{UnconfirmedNode, UnconfirmedProblem};
use graticule_node_control::problems::{ProblemKind, panicked};
use serde_json::Value;

use crate::refusal::Refusal;

/// Returns `response` unless there are `unconfirmed` nodes.
pub(super) async fn require_all(unconfirmed: Vec<UnconfirmedNode>, response: Response) -> Response {
    if unconfirmed.is_empty() {
        return response;
    }
    let result = to_bytes(response.into_body(), usize::MAX).await;
    result.map_or_else(
        |_| Refusal::from(panicked()).into_response(),
        |result| failure(unconfirmed, Vec::new(), &result),
    )
}

/// Adds the nodes that have `left` to the `unconfirmed` ones. Both make a change with `require_all` fail.
pub fn with_left(mut unconfirmed: Vec<UnconfirmedNode>, left: &[NodeName]) -> Vec<UnconfirmedNode> {
    unconfirmed.extend(left.iter().cloned().map(UnconfirmedNode::left));
    unconfirmed
}

/// Returns the error 504 that names the nodes and regions which have not confirmed a change. It includes `result`, the
/// JSON of the successful response, because the change is published nevertheless.
pub fn failure(unconfirmed_nodes: Vec<UnconfirmedNode>, regions: Vec<String>, result: &Bytes) -> Response {
    let names: Vec<_> = unconfirmed_nodes.iter().map(|one| one.node.to_string()).chain(regions).collect();
    let detail = format!(
        "not confirmed by {}; the change is published nevertheless, and is not undone",
        names.join(", ")
    );
    let problem = ProblemKind::Unconfirmed.with(detail);
    let problem = UnconfirmedProblem { problem, unconfirmed_nodes, result: Value::Null };
    // The result takes the place of the closing brace. It can have a whole document, which takes too long to parse here.
    let mut body = serde_json::to_vec(&problem).unwrap_or_default();
    body.pop();
    body.extend([&b",\"result\":"[..], result, b"}"].concat());
    let headers = [(header::CONTENT_TYPE, "application/problem+json"), (header::CACHE_CONTROL, "no-store")];
    (StatusCode::GATEWAY_TIMEOUT, headers, body).into_response()
}
