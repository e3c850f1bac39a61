//! The handlers that show the delivery of events, and that send a test event.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::WebhookTestQuery;

use crate::AdminState;
use crate::problems::{self, by_a_page, parameters};

pub(crate) async fn get(State(state): State<Arc<AdminState>>) -> Response {
    let statuses = graticule_node_webhooks::statuses(&state.webhooks).await;
    statuses.map_or_else(problems::problem, |statuses| Json(statuses).into_response())
}

pub(crate) async fn post_test(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<WebhookTestQuery>, QueryRejection>,
) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return problems::problem(by_a_page());
    }
    let testing = async { graticule_node_webhooks::send_test(&state.webhooks, parameters(query)?).await };
    testing.await.map_or_else(problems::problem, |tests| Json(tests).into_response())
}
