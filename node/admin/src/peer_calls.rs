//! Responds to admin calls that come from other nodes.

use std::sync::Arc;

use graticule_gossip_core::NodeName;
use graticule_node_config::config::AdminRole;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_tls::identity::PeerIdentity;
use serde::Serialize;

use super::problems::for_peer;
use super::purge::{self, Order};
use super::regional::{permits_all_data, split_regional};
use super::remote::send;
use super::{
    AdminState, applications, backend_probes, cordon, current_rules, demand, disconnect, drain, evidence,
    forget, history_position, history_use, key_uses, lists, missing_endpoints, problem, survey, tenants,
    waf_blocks, webhooks, why,
};

/// Responds to a call from another node. A call for a third node is forwarded, but never a second time.
pub(super) async fn answer(state: &Arc<AdminState>, call: AdminCall) -> AdminAnswer {
    let (target, call) = match call.forward_target() {
        Some((node, call)) => (Some(node), call),
        None => (None, call),
    };
    if target.as_ref().is_none_or(|node| *node == state.node)
        && let Some(answer) = answer_by_feature(state, &call).await
    {
        return answer;
    }
    let input = drain::input(call.path.split('?').next().unwrap_or_default());
    let order = cordon::remote_order(&call.path);
    let disconnection = disconnect::remote_order(&call.path);
    let forgotten = forget::remote_order(state, &call.path);
    let is_change = input.is_some() || order.is_some() || disconnection.is_some() || forgotten.is_some();
    let role = if is_change { AdminRole::Operator } else { AdminRole::Viewer };
    let purge = Order::of(&call);
    let checked = match &purge {
        Some(order) => state.access.check_purge(call.token.as_deref(), &order.tenant),
        None => state.access.check(call.token.as_deref(), role),
    };
    // Membership in the mesh does not give a node the permissions of an operator.
    if !is_exempt_from_roles(&call.path)
        && let Err(problem) = checked
    {
        return for_peer(&problem);
    }
    if let Some(node) = target.filter(|node| *node != state.node) {
        return forward(state, &node, call).await;
    }
    if let Some(order) = order {
        return success(&cordon::here(state, &order).await);
    }
    if let Some(forgotten) = forgotten {
        let saved = forget::here(state, &forgotten).await;
        return saved.map_or_else(|problem| for_peer(&problem), |()| success(&()));
    }
    if let Some(disconnection) = disconnection {
        let ended = disconnect::here(state, &disconnection).await;
        return ended.map_or_else(|problem| for_peer(&problem), |ended| success(&ended));
    }
    if let Some(order) = purge {
        order.apply(state);
        return success(&());
    }
    if tenants::is_remote_call(&call.path) {
        return tenants::answer_remote(state, &call.path).await;
    }
    if tenants::is_about_upload(&call.path) {
        return tenants::answer_about_upload(state, &call.path).await;
    }
    if key_uses::is_remote_call(&call.path) {
        return success(&key_uses::answer_remote(state, &call.path));
    }
    if tenants::erasure::is_remote_call(&call.path) {
        return tenants::erasure::answer_remote(state, &call.path).await;
    }
    if history_use::is_remote_call(&call.path) {
        return history_use::answer_remote(state, &call.path).await;
    }
    if history_position::is_remote_call(&call.path) {
        return history_position::answer_remote(state, &call.path).await;
    }
    if current_rules::is_remote_call(&call.path) {
        return current_rules::answer_remote(state);
    }
    if missing_endpoints::is_remote_call(&call.path) {
        return success(&missing_endpoints::answer_remote(state, &call.path).await);
    }
    if let Some(demand) = demand::answer_remote(state, &call.path) {
        return demand.map_or_else(|problem| for_peer(&problem), |demand| success(&demand));
    }
    if let Some(blocks) = waf_blocks::answer_remote(state, &call.path) {
        return success(&blocks);
    }
    if call.path == survey::POOLS_PATH {
        return success(&backend_probes::survey(state).await);
    }
    if let Some(report) = lists::answer_remote(state, &call.path).await {
        return report;
    }
    match input {
        Some(input) => success(&drain::here(state, input)),
        None => why::answer_remote(state, &call.path)
            .map_or_else(|problem| for_peer(&problem), |why| success(&why)),
    }
}

/// Responds to the calls whose handlers check their callers themselves.
async fn answer_by_feature(state: &Arc<AdminState>, call: &AdminCall) -> Option<AdminAnswer> {
    if let Some(answer) = tenants::answer_about_usage(state, call).await {
        return Some(answer);
    }
    if let Some(answer) = applications::answer_peer(state, &call.path).await {
        return Some(answer);
    }
    if evidence::is_peer_call(&call.path) {
        return Some(evidence::answer_peer(state, call).await);
    }
    if let Some(answer) = super::calls::answer_peer(state, &call.path).await {
        return Some(answer);
    }
    if let Some(answer) = Box::pin(super::portal::answer_peer(state, &call.path)).await {
        return Some(answer);
    }
    if purge::is_peer_call(&call.path) {
        return Some(purge::answer_peer(state, call).await);
    }
    webhooks::answer_peer(state, &call.path).await
}

/// Refuses a call for a [regional path](crate::regional::regional_path) by the certificate of the peer, also one that this node is to forward. A node
/// of its own region may be the one that forwards, and has then checked the caller.
pub(super) fn refusal_by_region(
    state: &AdminState,
    peer: &PeerIdentity,
    call: &AdminCall,
) -> Option<AdminAnswer> {
    let forwarded = call.forward_target().map(|(_, call)| call);
    let call = forwarded.as_ref().unwrap_or(call);
    if call.forward_target().is_some() {
        return Some(for_peer(&problem(
            400,
            "bad-call",
            "Bad call",
            "a call is forwarded only once".to_owned(),
        )));
    }
    let (id, _) = split_regional(&call.path)?;
    let policy = &state.shared.snapshot().policy;
    let tenant = policy.tenant_by_id(&id).and_then(|index| policy.tenant(index));
    let is_permitted = tenant.is_some_and(|tenant| permits_all_data(policy, tenant, &peer.region));
    if is_permitted || forwarded.is_none() && peer.region == state.region {
        return None;
    }
    let detail =
        format!("by the documents of `{}`, {} may not have the data of `{id}`", state.node, peer.region);
    Some(for_peer(&problem(409, "outside-regions", "Outside the tenant's regions", detail)))
}

/// Returns whether a call needs no token, or has its token checked by the module that responds.
fn is_exempt_from_roles(path: &str) -> bool {
    is_about_history(path)
        || tenants::is_about_usage(path)
        || webhooks::is_peer_call(path)
        || evidence::is_peer_call(path)
        || purge::is_peer_call(path)
        || applications::is_offer(path)
        || split_regional(path).is_some()
        || lists::is_for_metrics(path)
        || missing_endpoints::is_remote_call(path)
}

fn is_about_history(path: &str) -> bool {
    tenants::is_remote_call(path)
        || tenants::is_about_upload(path)
        || key_uses::is_remote_call(path)
        || tenants::erasure::is_remote_call(path)
        || history_use::is_remote_call(path)
        || history_position::is_remote_call(path)
        || current_rules::is_remote_call(path)
}

async fn forward(state: &AdminState, node: &NodeName, call: AdminCall) -> AdminAnswer {
    let outcome = send(state, node, call, false).await;
    outcome
        .unwrap_or_else(|error| for_peer(&problem(502, "edge-unreachable", "The node is unreachable", error)))
}

fn success(body: &impl Serialize) -> AdminAnswer {
    AdminAnswer { status: 200, body: serde_json::to_vec(body).unwrap_or_default().into() }
}
