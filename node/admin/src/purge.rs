//! The handler that purges the stored responses of a tenant.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::extract::rejection::BytesRejection;
use axum::http::StatusCode;
use bytes::Bytes;
use graticule_node_api::Purged;
use graticule_node_cache_purge::{invalid, purge_fleet};
use graticule_node_control::tokens::bearer;
use http::HeaderMap;

use super::AdminState;
use super::encoding::order_result;
use super::problems::AdminError;

pub(super) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<(StatusCode, Json<Purged>), AdminError> {
    let body = body.map_err(|error| invalid(&error.body_text()))?;
    let request = serde_json::from_slice(&body).map_err(|error| invalid(&error.to_string()))?;
    let purged = purge_fleet(&state.purger, &state.access.tokens, &request, bearer(&headers)).await?;
    Ok(order_result(purged.is_complete(), purged))
}
