//! The handlers for this node's usage records. They are not passed on to other nodes, which may be in
//! regions where the names of consumers must not be recorded.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use graticule_node_api::{Problem, UsageAcknowledgeQuery, UsageAcknowledged, UsagePageQuery, UsageQuery};
use graticule_node_calls::fleet::span_of_month;
use graticule_node_control::problems::{ProblemKind, bad_query};
use graticule_node_policy::policy::TenantId;
use graticule_node_usage::store::Selection;
use graticule_node_usage::{UsageLog, export};
use graticule_node_usage_core::{is_month, month_of};

use super::AdminState;
use super::encoding::in_background;
use super::problems::AdminError;
use super::query::Query;

pub(super) async fn totals(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UsageQuery>, AdminError>,
) -> Result<Response, AdminError> {
    let log = enabled(&state)?;
    let Query(UsageQuery { month, tenant, by_plan, disk }) = query?;
    let month = month.unwrap_or_else(|| month_of(log.queue().now_s()));
    if !is_month(&month) {
        return Err(bad_query("invalid month; expected a year and a month such as `2026-12`").into());
    }
    let tenant = tenant.map(|tenant| tenant.parse::<TenantId>()).transpose().map_err(bad_query)?;
    let selection = Selection { tenant, life: None, by_plan, has_consumers: true };
    let disks = &state.tenants.disks;
    let span = span_of_month(&month);
    let totals = match disk {
        Some(disk) => Box::pin(export::archived_totals(disks, &disk, month, span, selection)).await?,
        None => Box::pin(export::own_totals(log, disks, month, span, selection)).await?,
    };
    in_background(state, move |_| Json(totals)).await
}

pub(super) async fn records(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UsagePageQuery>, AdminError>,
) -> Result<Response, AdminError> {
    let log = enabled(&state)?;
    let Query(UsagePageQuery { after }) = query?;
    let page = Box::pin(export::page(log, &state.tenants.disks, after)).await?;
    in_background(state, move |_| Json(page)).await
}

pub(super) async fn acknowledge(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UsageAcknowledgeQuery>, AdminError>,
) -> Result<Json<UsageAcknowledged>, AdminError> {
    let log = enabled(&state)?;
    let Query(UsageAcknowledgeQuery { cursor }) = query?;
    let removed = export::acknowledge(log, &state.tenants.disks, &cursor).await?;
    Ok(Json(UsageAcknowledged { removed }))
}

fn enabled(state: &AdminState) -> Result<&UsageLog, Problem> {
    state.usage.as_ref().ok_or_else(|| {
        let detail = format!(
            "`{}` does not record usage; add `[usage]` to its node.toml and restart it",
            state.peers.node
        );
        ProblemKind::NoUsage.with(detail)
    })
}
