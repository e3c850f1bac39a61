//! The handlers for this node's usage records. They are not passed on to other nodes, which may be in
//! regions where the names of consumers must not be recorded.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::{Problem, UsageAcknowledgeQuery, UsageAcknowledged, UsagePageQuery, UsageQuery};
use graticule_node_control::problems::{bad_query, panicked};
use graticule_node_control::usage::UsageLog;
use graticule_node_policy::policy::TenantId;
use graticule_node_storage::usage::{Cursor, Selection, UsageError, UsageStore};
use graticule_node_telemetry::usage::{is_month, month_of};
use serde::Serialize;

use super::problems::{self, parameters};
use super::{AdminState, problem};

pub(super) async fn totals(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UsageQuery>, QueryRejection>,
) -> Response {
    let totals = async {
        let log = enabled(&state)?;
        let UsageQuery { month, tenant, by_plan, .. } = parameters(query)?;
        let month = month.unwrap_or_else(|| month_of(log.queue().now_s()));
        if !is_month(&month) {
            return Err(bad_query("invalid month; expected a year and a month such as `2026-12`"));
        }
        let tenant = tenant.map(|tenant| tenant.parse::<TenantId>()).transpose().map_err(bad_query)?;
        let selection = Selection { tenant, life: None, by_plan, has_consumers: true };
        respond(log, move |store| store.select_totals(&month, &selection)).await
    };
    totals.await.unwrap_or_else(problems::problem)
}

pub(super) async fn records(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UsagePageQuery>, QueryRejection>,
) -> Response {
    let page = async {
        let log = enabled(&state)?;
        let UsagePageQuery { after } = parameters(query)?;
        let after = after.map(|cursor| cursor.parse::<Cursor>()).transpose().map_err(bad_query)?;
        respond(log, move |store| store.page(after.as_ref())).await
    };
    page.await.unwrap_or_else(problems::problem)
}

pub(super) async fn acknowledge(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<UsageAcknowledgeQuery>, QueryRejection>,
) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return problems::problem(problems::by_a_page());
    }
    let acknowledged = async {
        let log = enabled(&state)?;
        let UsageAcknowledgeQuery { cursor } = parameters(query)?;
        let cursor = cursor.parse::<Cursor>().map_err(bad_query)?;
        respond(log, move |store| Ok(UsageAcknowledged { removed: store.acknowledge(&cursor)? })).await
    };
    acknowledged.await.unwrap_or_else(problems::problem)
}

/// Calls the store, and encodes the result on its thread, because it can be large.
async fn respond<T: Serialize>(
    log: &UsageLog,
    call: impl FnOnce(&mut UsageStore) -> Result<T, UsageError> + Send + 'static,
) -> Result<Response, Problem> {
    let response = log.with_store(|store| call(store).map(|result| Json(result).into_response())).await;
    response.ok_or_else(panicked)?.map_err(|error| match error {
        UsageError::UnknownCursor => problem(409, "unknown-cursor", "Unknown cursor", error.to_string()),
        _ => problem(
            503,
            "usage-unavailable",
            "Usage is unavailable",
            format!("{}: {error}", UsageStore::FILE),
        ),
    })
}

fn enabled(state: &AdminState) -> Result<&UsageLog, Problem> {
    state.usage.as_ref().ok_or_else(|| {
        let detail = format!(
            "`{}` does not record usage; add `[usage]` to its node.toml and restart it",
            state.peers.node
        );
        problem(409, "no-usage", "No usage records", detail)
    })
}
