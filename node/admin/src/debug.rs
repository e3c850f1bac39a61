//! Serves the settings and metrics of any node for a bug report.

use std::env::consts::{ARCH, OS};
use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::{DebugQuery, DebugReport, Problem};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{Access, CallRefusal, CallRouter, LargeJson, PeerCall, Reply};
use graticule_node_control::problems::{ProblemKind, panicked};
use graticule_node_control::tokens::bearer;
use graticule_node_diagnosis::RedactedMetrics;

use super::{AdminState, problems};

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<DebugQuery>, QueryRejection>,
) -> Response {
    let asking = async { report(&state, problems::parameters(query)?, bearer(&headers)).await };
    asking.await.map_or_else(problems::problem, |json| {
        ([(header::CONTENT_TYPE, "application/json")], json.into_answer().body).into_response()
    })
}

/// Asks a node for its part of a bug report.
struct GetDebugReport;

impl PeerCall for GetDebugReport {
    type Reply = LargeJson<DebugReport>;
    const PREFIX: &'static str = "/v1/debug-report";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Viewer)
    }

    fn encode(&self) -> String {
        String::new()
    }

    fn decode(arguments: &str) -> Option<Self> {
        arguments.is_empty().then_some(Self)
    }
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, _: GetDebugReport| own_report(state).await.map_err(CallRefusal::from));
}

async fn report(
    state: &Arc<AdminState>,
    query: DebugQuery,
    token: Option<&str>,
) -> Result<LargeJson<DebugReport>, Problem> {
    let Some(node) = query.node.filter(|node| *node != state.peers.node) else {
        return own_report(state).await;
    };
    state.peers.ask(&node, &GetDebugReport, token).await.map_err(|error| {
        let detail = format!("cannot ask `{node}`: {error}; if it runs, call its own admin address");
        ProblemKind::NoReport.with(detail)
    })
}

async fn own_report(state: &AdminState) -> Result<LargeJson<DebugReport>, Problem> {
    let settings = Arc::clone(&state.settings);
    let page = state.metrics.clone();
    let now = state.clock.now();
    let encode = move || {
        let metrics = RedactedMetrics::of(&String::from_utf8_lossy(&page.at(now)));
        LargeJson::encode(&DebugReport {
            software: env!("CARGO_PKG_VERSION").to_owned(),
            platform: format!("{OS} {ARCH}"),
            settings: settings.by_name().clone(),
            metrics: metrics.text,
            omitted_metrics: metrics.omitted,
        })
    };
    state.background.run(encode).await.map_err(|_| panicked())
}
