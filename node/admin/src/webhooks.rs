//! The handlers that show the delivery of events, and that send a test event.
//!
//! They serve `graticule webhooks`, and concern only the node that receives the call.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use graticule_node_api::{WebhookStatus, WebhookTest, WebhookTestQuery};

use crate::AdminState;
use crate::problems::AdminError;
use crate::query::Query;

/// Returns how this node delivers events to each destination.
pub(crate) async fn get(
    State(state): State<Arc<AdminState>>,
) -> Result<Json<Vec<WebhookStatus>>, AdminError> {
    Ok(Json(graticule_node_webhooks::statuses(&state.webhooks).await?))
}

/// Sends a test event to the destination in the query, or to all. This also changes the node's state: delivery to a destination
/// resumes if it accepts the event.
pub(crate) async fn post_test(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<WebhookTestQuery>,
) -> Result<Json<Vec<WebhookTest>>, AdminError> {
    Ok(Json(graticule_node_webhooks::send_test(&state.webhooks, query).await?))
}
