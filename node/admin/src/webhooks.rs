//! The handlers that show the delivery of events, and that send a test event.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use graticule_node_api::{WebhookStatus, WebhookTest, WebhookTestQuery};

use crate::AdminState;
use crate::problems::AdminError;
use crate::query::Query;

pub(crate) async fn get(
    State(state): State<Arc<AdminState>>,
) -> Result<Json<Vec<WebhookStatus>>, AdminError> {
    Ok(Json(graticule_node_webhooks::statuses(&state.webhooks).await?))
}

pub(crate) async fn post_test(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<WebhookTestQuery>,
) -> Result<Json<Vec<WebhookTest>>, AdminError> {
    Ok(Json(graticule_node_webhooks::send_test(&state.webhooks, query).await?))
}
