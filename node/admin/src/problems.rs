//! Responses that describe a problem, in the format of RFC 9457.

use std::sync::Arc;

use axum::Json;
use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api as api;
use graticule_node_control::problems::{ProblemKind, bad_query, panicked};
use serde::de::DeserializeOwned;

use super::AdminState;

/// Converts a problem into a response with its status.
pub(super) fn problem(problem: api::Problem) -> Response {
    let status = StatusCode::from_u16(problem.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (status, [(header::CONTENT_TYPE, "application/problem+json")], Json(problem)).into_response()
}

pub(super) async fn unknown_path(uri: Uri) -> Response {
    let detail = format!("`{}` is not a path of the admin API; see docs/reference/admin-api.md", uri.path());
    problem(ProblemKind::UnknownPath.with(detail))
}

/// Returns the parameters in the query of another node's call, or `None` if they are malformed.
pub(super) fn decode_query<T: DeserializeOwned>(query: &str) -> Option<T> {
    Some(Query::try_from_uri(&format!("/?{query}").parse().ok()?).ok()?.0)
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
    background.run(move || respond(&state)).await.unwrap_or_else(|_| problem(panicked()))
}

/// Returns the error for calls from web pages. Any page that an operator opens could make the browser
/// send a POST request to a loopback address.
pub(super) fn by_a_page() -> api::Problem {
    let detail = "web pages cannot use this call; use `graticule drain` or another client that is no browser";
    ProblemKind::Browser.with(detail)
}
