//! Responds to admin calls that come from other nodes.

use std::sync::Arc;

use graticule_node_api::Problem;
use graticule_node_core::config::AdminRole;
use graticule_node_core::framing::{AdminAnswer, AdminCall};

use super::remote::send;
use super::{AdminState, drain, lists, problem, why};

/// Responds to a call from another node. A call for a third node is forwarded, but never a second time.
pub(super) async fn answer(state: &Arc<AdminState>, call: AdminCall) -> AdminAnswer {
    let (target, call) = match call.forward_target() {
        Some((node, call)) => (Some(node), call),
        None => (None, call),
    };
    let path = call.path.split('?').next().unwrap_or_default();
    let input = drain::input(path);
    let role = if input.is_some() { AdminRole::Operator } else { AdminRole::Viewer };
    let failed = |problem: &Problem| AdminAnswer {
        status: problem.status,
        body: serde_json::to_vec(problem).unwrap_or_default().into(),
    };
    // Membership in the mesh does not give a node the permissions of an operator.
    if let Err(problem) = state.access.check(call.token.as_deref(), role) {
        return failed(&problem);
    }
    if let Some(node) = target.filter(|node| *node != state.node) {
        let answered = send(state, &node, call, false).await;
        return answered.unwrap_or_else(|error| {
            failed(&problem(502, "edge-unreachable", "The node is unreachable", error))
        });
    }
    if let Some(report) = lists::answer_remote(state, &call.path).await {
        return report;
    }
    let (status, body) = match input {
        Some(input) => (200, serde_json::to_vec(&drain::here(state, input)).unwrap_or_default()),
        None => why::answer_remote(state, &call.path),
    };
    AdminAnswer { status, body: body.into() }
}
