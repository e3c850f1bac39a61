//! The error of all handlers, which becomes a response in the format of RFC 9457.

use axum::Json;
use axum::http::{StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::Problem;
use graticule_node_control::problems::{ProblemKind, panicked};
use graticule_node_runtime::task::Panicked;

/// Why a call of the admin API has failed.
#[derive(Debug)]
pub(super) struct AdminError(pub(super) Problem);

impl From<Problem> for AdminError {
    fn from(problem: Problem) -> Self {
        Self(problem)
    }
}

impl From<Panicked> for AdminError {
    fn from(_: Panicked) -> Self {
        Self(panicked())
    }
}

impl IntoResponse for AdminError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, [(header::CONTENT_TYPE, "application/problem+json")], Json(self.0)).into_response()
    }
}

pub(super) async fn unknown_path(uri: Uri) -> AdminError {
    let detail = format!("`{}` is not a path of the admin API; see docs/generated/admin-api.md", uri.path());
    AdminError(ProblemKind::UnknownPath.with(detail))
}
