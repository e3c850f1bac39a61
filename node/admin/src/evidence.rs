//! The handlers for checkpoints and reports of evidence.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use graticule_node_api::{CheckpointQuery, EvidenceQuery};
use graticule_node_control::tokens::bearer;
use graticule_node_evidence::reports;
use http::HeaderMap;

use super::AdminState;
use super::encoding::encoded_json;
use super::problems::AdminError;
use super::query::Query;

pub(super) async fn checkpoint(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
) -> Result<Response, AdminError> {
    Ok(encoded_json(reports::checkpoint(&state.evidence, bearer(&headers)).await?))
}

pub(super) async fn daily_checkpoints(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<CheckpointQuery>,
) -> Result<Response, AdminError> {
    Ok(encoded_json(reports::daily_checkpoints(&state.evidence, &state.data, query).await?))
}

pub(super) async fn report(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<EvidenceQuery>, AdminError>,
) -> Result<Response, AdminError> {
    state.evidence.recorder()?;
    let Query(query) = query?;
    Ok(encoded_json(reports::report(&state.evidence, query, bearer(&headers)).await?))
}
