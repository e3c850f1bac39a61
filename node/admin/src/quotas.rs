//! The handlers that show and reset what a tenant has used of its quotas.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use graticule_node_api::{QuotaQuery, QuotaResetQuery, QuotaUsage};
use graticule_node_tenant_api::quotas::{read, reset};

use super::AdminState;
use super::problems::AdminError;
use super::query::Query;

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<QuotaQuery>,
) -> Result<Json<Vec<QuotaUsage>>, AdminError> {
    Ok(Json(read(&state.tenants, &query.tenant, query.consumer.as_deref()).await?))
}

pub(super) async fn post_reset(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<QuotaResetQuery>,
) -> Result<Json<Vec<QuotaUsage>>, AdminError> {
    Ok(Json(reset(&state.tenants, &query.tenant, &query.budget, query.consumer.as_deref()).await?))
}
