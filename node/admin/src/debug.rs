//! Serves the settings and metrics of any node for a bug report.

use std::env::consts::{ARCH, OS};
use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use graticule_node_api::{DebugQuery, DebugReport};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{Access, CallRefusal, CallRouter, LargeJson, PeerCall, Reply};
use graticule_node_control::problems::ProblemKind;
use graticule_node_control::tokens::bearer;
use graticule_node_diagnosis::RedactedMetrics;
use graticule_node_runtime::task::Panicked;

use super::AdminState;
use super::encoding::encoded_json;
use super::problems::AdminError;
use super::query::Query;

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    Query(query): Query<DebugQuery>,
) -> Result<Response, AdminError> {
    let report = match query.node.filter(|node| *node != state.peers.node) {
        None => own_report(&state).await?,
        Some(node) => state.peers.ask(&node, &GetDebugReport, bearer(&headers)).await.map_err(|error| {
            let detail = format!("cannot ask `{node}`: {error}; if it runs and you have not tried its own admin address, call that");
            ProblemKind::NoReport.with(detail)
        })?,
    };
    Ok(encoded_json(report.into_answer().body))
}

/// Asks a node for its part of a bug report.
struct GetDebugReport;

impl PeerCall for GetDebugReport {
    type Reply = LargeJson<DebugReport>;
    const PREFIX: &'static str = "/v1/debug-report";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Viewer)
    }

    graticule_node_control::no_arguments!();
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, _: GetDebugReport| own_report(state).await.map_err(CallRefusal::from));
}

async fn own_report(state: &AdminState) -> Result<LargeJson<DebugReport>, Panicked> {
    let settings = state.settings.load_full();
    let page = state.metrics.clone();
    let now = state.clock.now();
    let encode = move || {
        let metrics = RedactedMetrics::of(&String::from_utf8_lossy(&page.at(now)));
        LargeJson::encode(&DebugReport {
            software: env!("CARGO_PKG_VERSION").to_owned(),
            platform: format!("{OS} {ARCH}"),
            settings: settings.redacted.by_name().clone(),
            metrics: metrics.text,
            omitted_metrics: metrics.omitted,
        })
    };
    state.background.run(encode).await
}
