//! The handlers for checkpoints and reports of evidence.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use graticule_node_api::{CheckpointQuery, EvidenceQuery};
use graticule_node_control::tokens::bearer;
use graticule_node_evidence::reports;
use http::HeaderMap;

use super::AdminState;
use super::problems::{self, parameters};

pub(super) async fn checkpoint(State(state): State<Arc<AdminState>>, headers: HeaderMap) -> Response {
    reports::checkpoint(&state.evidence, bearer(&headers)).await.map_or_else(problems::problem, json)
}

pub(super) async fn daily_checkpoints(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<CheckpointQuery>, QueryRejection>,
) -> Response {
    let reading =
        async { reports::daily_checkpoints(&state.evidence, &state.data, parameters(query)?).await };
    reading.await.map_or_else(problems::problem, json)
}

pub(super) async fn report(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<EvidenceQuery>, QueryRejection>,
) -> Response {
    let assembling = async {
        state.evidence.recorder()?;
        reports::report(&state.evidence, parameters(query)?, bearer(&headers)).await
    };
    assembling.await.map_or_else(problems::problem, json)
}

fn json(body: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}
