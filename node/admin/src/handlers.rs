//! The handlers of the admin API's routes.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, RawQuery, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api as api;
use graticule_node_control::tokens::bearer;
use graticule_node_telemetry_core::metrics::Exposition;

use super::problems::{by_a_page, in_background, parameters, problem};
use super::{AdminState, drain as leave, events, forecast as forecasts, lists, responses, why as explain};

pub(super) async fn health(State(state): State<Arc<AdminState>>) -> Json<api::Health> {
    Json(responses::health(&state))
}

pub(super) async fn ready(State(state): State<Arc<AdminState>>, uri: Uri) -> Response {
    let mut ready = responses::ready(&state);
    if let Ok(Query(api::ReadyQuery { exclude: Some(excluded) })) = Query::try_from_uri(&uri) {
        ready.reasons.retain(|reason| *reason != excluded);
        ready.ready = ready.reasons.is_empty();
    }
    let status = if ready.ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(ready)).into_response()
}

pub(super) async fn nodes(State(state): State<Arc<AdminState>>) -> Json<Vec<api::Node>> {
    Json(responses::nodes(&state))
}

pub(super) async fn regions(State(state): State<Arc<AdminState>>) -> Json<Vec<api::Region>> {
    Json(responses::regions(&state))
}

pub(super) async fn tenants(State(state): State<Arc<AdminState>>) -> Response {
    in_background(state, |state| Json(responses::tenants(state)).into_response()).await
}

pub(super) async fn pools(State(state): State<Arc<AdminState>>) -> Response {
    let pools = |state: &AdminState| Json(super::pools::list(&state.shared, state.clock.now()));
    in_background(state, move |state| pools(state).into_response()).await
}

pub(super) async fn tunnels(State(state): State<Arc<AdminState>>) -> Json<Vec<api::Tunnel>> {
    Json(responses::tunnels(&state))
}

pub(super) async fn reloads(State(state): State<Arc<AdminState>>) -> Response {
    in_background(state, |state| Json(responses::reloads(state)).into_response()).await
}

pub(super) async fn events(State(state): State<Arc<AdminState>>) -> Response {
    events::subscribe(&state).unwrap_or_else(problem)
}

pub(super) async fn watch(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<api::WatchQuery>, QueryRejection>,
) -> Response {
    let last_event = headers.get("last-event-id").and_then(|id| id.to_str().ok());
    let watched = parameters(query).and_then(|mut query| {
        // A browser that reconnects repeats the query with its old position.
        query.after = last_event.map(str::to_owned).or(query.after);
        lists::watch(&state, &query, bearer(&headers))
    });
    watched.unwrap_or_else(problem)
}

pub(super) async fn forecast(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<api::ForecastQuery>, QueryRejection>,
) -> Response {
    let forecast = async { forecasts::answer(&state, &parameters(query)?, bearer(&headers)).await };
    forecast.await.map_or_else(problem, |forecast| Json(forecast).into_response())
}

pub(super) async fn problems(State(state): State<Arc<AdminState>>, headers: HeaderMap) -> Response {
    let list = state.fleet_lists.open(&state, lists::ListKey::whole(api::List::Problems), bearer(&headers));
    let _ = list.rounds().wait_for(|rounds| *rounds > 0).await;
    in_background(state, move |_| {
        let mut findings: Vec<api::Finding> = list.items();
        findings.sort_by_key(|finding| finding.rank);
        Json(findings).into_response()
    })
    .await
}

pub(super) async fn budgets(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<api::BudgetQuery>, QueryRejection>,
) -> Response {
    let collected = async { super::budgets::collect(&state, parameters(query)?, bearer(&headers)).await };
    match collected.await {
        Ok(list) => {
            in_background(state, move |_| Json(list.items::<api::Reported<api::Budget>>()).into_response())
                .await
        }
        Err(error) => problem(error),
    }
}

pub(super) async fn session(State(state): State<Arc<AdminState>>, headers: HeaderMap) -> Json<api::Session> {
    Json(state.access.session(bearer(&headers)))
}

pub(super) async fn openapi() -> Json<&'static serde_json::Value> {
    static DOCUMENT: OnceLock<serde_json::Value> = OnceLock::new();
    Json(DOCUMENT.get_or_init(|| api::openapi(env!("CARGO_PKG_VERSION"))))
}

pub(super) async fn metrics(State(state): State<Arc<AdminState>>) -> Response {
    let is_joining = *state.shared.readiness.joining.borrow();
    if !is_joining {
        state.problem_metrics.read(FIRST_PROBLEMS_PATIENCE).await;
    }
    let page = |state: &AdminState| state.metrics.at(state.clock.now());
    let kind = [(header::CONTENT_TYPE, Exposition::CONTENT_TYPE)];
    in_background(state, move |state| (kind, page(state)).into_response()).await
}

pub(super) async fn why(
    State(state): State<Arc<AdminState>>,
    RawQuery(raw): RawQuery,
    headers: HeaderMap,
    query: Result<Query<api::WhyQuery>, QueryRejection>,
) -> Response {
    let outcome = match query {
        Err(rejection) => Err(explain::bad_query(&super::rejection_reason(&rejection))),
        Ok(Query(query)) => explain::answer(&state, &query, &raw.unwrap_or_default(), bearer(&headers)).await,
    };
    outcome.map_or_else(problem, |why| Json(why).into_response())
}

pub(super) async fn drain(State(state): State<Arc<AdminState>>, headers: HeaderMap, uri: Uri) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return problem(by_a_page());
    }
    leave::answer(&state, &uri, bearer(&headers))
        .await
        .map_or_else(problem, |drained| Json(drained).into_response())
}

/// How long the first scrape waits for the list of problems.
const FIRST_PROBLEMS_PATIENCE: Duration = Duration::from_secs(1);
