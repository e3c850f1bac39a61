//! Responds with the usage of one tenant at all nodes, to a caller in one of the tenant's regions.

use std::sync::Arc;

use axum::Json;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use graticule_node_api::tenants::{DailyUsage, TenantUsage};
use graticule_node_calls::fleet as calls;
use graticule_node_calls_core::{Days, Filter};
use graticule_node_control::problems::ProblemKind;
use graticule_node_control::regional::permits_some_data;
use graticule_node_control::tokens::bearer;
use graticule_node_policy::policy::{Policy, Tenant};
use graticule_node_usage::fleet::{gather, sum};
use graticule_node_usage_core::month_of;

use crate::TenantApiState;
use crate::call::Call;
use crate::refusal::Refusal;

pub(super) async fn respond(
    state: &TenantApiState,
    call: &Call,
    headers: &HeaderMap,
) -> Result<Response, Refusal> {
    let (policy, tenant) = state.served_tenant(call.tenant()?)?;
    if !permits_some_data(&policy, &tenant, &state.peers.region) {
        return Err(elsewhere(state, &policy, &tenant));
    }
    let month = call.options.month.clone().unwrap_or_else(|| month_of(state.world.clock.wall_s()));
    let span = calls::span_of_month(&month);
    let (gathered, daily) = tokio::join!(
        Box::pin(gather(&state.usage, &policy, &tenant, &month, span, bearer(headers))),
        Box::pin(daily(state, &tenant, &month))
    );
    let gathered = gathered?;
    let encode = move || Json(TenantUsage { daily, ..sum(month, gathered) }).into_response();
    Ok(state.background.run(encode).await?)
}

/// Returns the totals of the call log, if the tenant has one that this node may read.
async fn daily(state: &TenantApiState, tenant: &Tenant, month: &str) -> Option<DailyUsage> {
    calls::usage(&state.calls, tenant, Filter::default(), Days::of_month(month)?).await.ok()
}

fn elsewhere(state: &TenantApiState, policy: &Policy, tenant: &Tenant) -> Refusal {
    let view = Arc::clone(&state.peers.view.borrow());
    let live = view.members.values().filter(|member| member.alive).map(|member| &member.announcement);
    let nodes: Vec<_> = live
        .filter(|node| permits_some_data(policy, tenant, &node.region))
        .take(NAMED_NODES_MAX)
        .map(|node| format!("{} in {}", node.node, node.region))
        .collect();
    let detail = format!(
        "this node is in {}, which may not have the usage of `{}`; call a node of its regions: {}",
        state.peers.region,
        tenant.id,
        if nodes.is_empty() { "none is alive now".to_owned() } else { nodes.join(", ") }
    );
    Refusal::new(ProblemKind::OutsideRegions, detail)
}

const NAMED_NODES_MAX: usize = 20;
