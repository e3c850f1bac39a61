//! The handler that purges the stored responses of a tenant.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use graticule_node_cache_purge::{invalid, purge_fleet};
use graticule_node_control::tokens::bearer;
use http::HeaderMap;

use super::{AdminState, problems};

pub(super) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    let purging = async {
        if headers.contains_key(header::ORIGIN) {
            return Err(problems::by_a_page());
        }
        let body = body.map_err(|error| invalid(&error.body_text()))?;
        let request = serde_json::from_slice(&body).map_err(|error| invalid(&error.to_string()))?;
        purge_fleet(&state.purger, &state.access.tokens, &request, bearer(&headers)).await
    };
    match purging.await {
        Ok(purged) if purged.is_complete() => Json(purged).into_response(),
        Ok(purged) => (StatusCode::ACCEPTED, Json(purged)).into_response(),
        Err(problem) => problems::problem(problem),
    }
}
