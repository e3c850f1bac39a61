//! The handlers that show the delivery of events, and that send a test event.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use graticule_node_api::{Problem, WebhookTest, WebhookTestQuery};
use graticule_node_config::config::WebhooksConfig;
use tokio::sync::oneshot;

use super::handle::TestOrder;
use crate::problems::{self, by_a_page, parameters};
use crate::{AdminState, problem};

pub(crate) async fn get(State(state): State<Arc<AdminState>>) -> Response {
    if let Err(problem) = enabled(&state) {
        return problems::problem(problem);
    }
    // This publishes the first state. If it fails, the state says why.
    drop(state.webhooks.with(&state, |_, _| ()).await);
    Json(state.webhooks.reports.statuses()).into_response()
}

pub(crate) async fn post_test(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<WebhookTestQuery>, QueryRejection>,
) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return problems::problem(by_a_page());
    }
    let testing = async { test(&state, parameters(query)?).await };
    testing.await.map_or_else(problems::problem, |tests| Json(tests).into_response())
}

async fn test(state: &AdminState, query: WebhookTestQuery) -> Result<Vec<WebhookTest>, Problem> {
    let mut tests = Vec::new();
    for (at, destination) in enabled(state)?.destinations.iter().enumerate() {
        if query.destination.as_ref().is_none_or(|name| *name == destination.name) {
            let (reply, result) = oneshot::channel();
            // If too many tests wait, the order is dropped and has no result.
            drop(state.webhooks.tests.try_send(TestOrder { destination: at, reply }));
            tests.push(async move {
                let result = result.await.unwrap_or_else(|_| Err("too many tests are under way".to_owned()));
                result.map_err(|error| format!("{}: {error}", destination.name))
            });
        }
    }
    if tests.is_empty() {
        let detail = format!("`{}` has no such destination; `graticule webhooks` lists them", state.node);
        return Err(problem(404, "unknown-destination", "Unknown destination", detail));
    }
    let results = join_all(tests).await;
    let errors: Vec<_> = results.iter().filter_map(|result| result.as_ref().err().cloned()).collect();
    if !errors.is_empty() {
        return Err(problem(424, "webhook-failed", "The test event was not accepted", errors.join("; ")));
    }
    Ok(results.into_iter().flatten().collect())
}

fn enabled(state: &AdminState) -> Result<&WebhooksConfig, Problem> {
    state.webhooks.config().ok_or_else(|| {
        let detail =
            format!("`{}` sends no events; add `[[webhooks.destinations]]` to its node.toml", state.node);
        problem(409, "no-webhooks", "No webhooks", detail)
    })
}
