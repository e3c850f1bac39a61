//! The handlers that show and reset what a tenant has used of its quotas.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use graticule_node_api::{QuotaQuery, QuotaResetQuery};
use graticule_node_tenant_api::quotas::{read, reset};
use http::HeaderMap;

use super::AdminState;
use super::problems::{self, by_a_page, parameters};

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<QuotaQuery>, QueryRejection>,
) -> Response {
    let usage = async {
        let QuotaQuery { tenant, consumer } = parameters(query)?;
        read(&state.tenants, &tenant, consumer.as_deref()).await
    };
    usage.await.map_or_else(problems::problem, |usage| Json(usage).into_response())
}

pub(super) async fn post_reset(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<QuotaResetQuery>, QueryRejection>,
) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return problems::problem(by_a_page());
    }
    let usage = async {
        let QuotaResetQuery { tenant, budget, consumer } = parameters(query)?;
        reset(&state.tenants, &tenant, &budget, consumer.as_deref()).await
    };
    usage.await.map_or_else(problems::problem, |usage| Json(usage).into_response())
}
