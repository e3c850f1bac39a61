//! Responses that describe a problem, in the format of RFC 9457, and problems that several calls have.

use std::fmt::Display;
use std::sync::Arc;

use axum::Json;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api as api;
use graticule_node_mesh::framing::AdminAnswer;

use super::AdminState;

/// Converts a problem into a response with its status.
pub(super) fn problem(problem: api::Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(header::CONTENT_TYPE, "application/problem+json")], Json(problem)).into_response()
}

pub(super) async fn unknown_path(uri: Uri) -> Response {
    problem(api::Problem {
        r#type: api::Problem::UNKNOWN_PATH.to_owned(),
        title: "Unknown path".to_owned(),
        status: 404,
        detail: format!("`{}` is not a path of the admin API; see docs/reference/admin-api.md", uri.path()),
    })
}

/// Converts a problem into the response to another node.
pub(super) fn for_peer(problem: &api::Problem) -> AdminAnswer {
    AdminAnswer { status: problem.status, body: serde_json::to_vec(problem).unwrap_or_default().into() }
}

/// Returns the error for an invalid query.
pub(super) fn bad_query(detail: impl Display) -> api::Problem {
    super::problem(400, "bad-query", "Bad query", detail.to_string())
}

/// Returns the parameters of a query, or the reason why they cannot be read.
pub(super) fn parameters<T>(query: Result<Query<T>, QueryRejection>) -> Result<T, api::Problem> {
    query.map(|Query(query)| query).map_err(|rejection| bad_query(super::rejection_reason(&rejection)))
}

/// Computes a response on the background thread. Used for responses whose size grows with the number of
/// documents.
pub(super) async fn in_background(
    state: Arc<AdminState>,
    respond: impl FnOnce(&AdminState) -> Response + Send + 'static,
) -> Response {
    let background = Arc::clone(&state.background);
    background.run(move || respond(&state)).await.unwrap_or_else(|| problem(panicked()))
}

/// Returns the error of a node that takes no part in a history.
pub(super) fn no_history() -> api::Problem {
    let detail =
        "this node reads its documents from a directory; add `[history]` with `root` to its node.toml";
    super::problem(409, "no-history", "No history", detail.to_owned())
}

/// Returns the error for a panic on the background thread.
pub(super) fn panicked() -> api::Problem {
    let detail = "the computation of the response panicked; see the log of this node".to_owned();
    super::problem(500, "panicked", "Internal error", detail)
}

/// Returns the error for calls from web pages. Any page that an operator opens could make the browser
/// send a POST request to a loopback address.
pub(super) fn by_a_page() -> api::Problem {
    let detail = "web pages cannot use this call; use `graticule drain` or another client that is no browser"
        .to_owned();
    super::problem(403, "browser", "Not for web pages", detail)
}
