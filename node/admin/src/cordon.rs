//! Cordons and uncordons a node or a region, and has every live node confirm that it has saved the order.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use graticule_gossip_core::{Member, NodeName, View};
use graticule_node_api::{DrainQuery, Drained, Problem, Route, UnconfirmedNode};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{Access, Audience, CallError, CallRouter, Deadline, Pace, PeerCall};
use graticule_node_control::problems::ProblemKind;
use graticule_node_control::tokens::bearer;
use graticule_node_mesh::cordons::{CordonTarget, Cordons};

use super::AdminState;
use super::drain::{bad_query, known};
use super::problems::AdminError;
use super::query::Query;

pub(super) mod dial;

pub(super) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    uri: Uri,
    query: Result<Query<DrainQuery>, AdminError>,
) -> Result<Json<Vec<Drained>>, AdminError> {
    let Query(query) = query.map_err(|AdminError(problem)| bad_query(&problem.detail))?;
    let target = target(&state, query)?;
    let is_cordoning = uri.path() == Route::Cordon.path();
    let mut order = state.cordons.order(target.clone(), is_cordoning);
    if !is_cordoning && let CordonTarget::Region(region) = &target {
        order = order.with_dials(dial::reset(&state, region));
    }
    let view = Arc::clone(&state.peers.view.borrow());
    if is_cordoning && !state.cordons.current().agrees_with(&order) {
        check_remainder(&state.cordons.preview(&order), &view, &target)?;
    }
    tracing::info!(%target, cordoned = is_cordoning, "operator has changed a cordon");
    Ok(Json(distribute(&state, &order, &target, is_cordoning, bearer(&headers)).await))
}

/// Has a node apply and save a table with one order.
struct CordonOrder(Cordons);

impl PeerCall for CordonOrder {
    type Reply = Drained;
    const PREFIX: &'static str = "/v1/cordon-order/";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Operator)
    }

    graticule_node_control::one_argument!();
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, order: CordonOrder| Ok(here(state, &order.0).await));
}

/// Applies and saves an order on this node.
async fn here(state: &AdminState, order: &Cordons) -> Drained {
    let error = match state.cordons.merge(order).await {
        Err(error) => Some(format!("cannot save the order, so a restart may undo it: {error}")),
        Ok(()) if state.cordons.current().agrees_with(order) => None,
        Ok(()) => Some("another order has a later time; check the clocks, and try again".to_owned()),
    };
    let is_cordoned = state.shared.snapshot().is_cordoned_here() && !state.shared.drain.is_draining();
    let label = if is_cordoned { "cordoned" } else { state.drain_control.stage().into_str() };
    Drained { node: state.peers.node.clone(), stage: Some(label.to_owned()), error, warning: None }
}

/// Returns the results of the target's nodes, and of other nodes that have not confirmed the order.
async fn distribute(
    state: &AdminState,
    order: &Cordons,
    target: &CordonTarget,
    is_cordoning: bool,
    token: Option<&str>,
) -> Vec<Drained> {
    let view = Arc::clone(&state.peers.view.borrow());
    let dead_nodes = state.peers.dead_nodes();
    let mut results = vec![here(state, order).await];

    let call = &CordonOrder(order.clone());
    let called = view
        .members
        .iter()
        .filter(|(node, member)| **node != state.peers.node && (member.alive || includes(target, member)));
    let audience = Audience::Nodes(called.map(|(node, _)| node.clone()).collect());
    let ask = |node: NodeName| async move { state.peers.ask(&node, call, token).await };
    let answers = state.peers.ask_all(audience, Pace::Limited, Deadline::PerCall, ask).await;
    let replies = answers.replies.into_iter().map(|(node, reply)| (node, Ok(reply)));
    for (node, reply) in replies.chain(answers.missing.into_iter().map(|(node, error)| (node, Err(error)))) {
        results.extend(view.member(&node).map(|member| result_of(member, includes(target, member), reply)));
    }
    for UnconfirmedNode { node, .. } in dead_nodes {
        if results.iter().all(|result| result.node != node) {
            let warning = Some(format!("`{node}`: {DOWN}"));
            results.push(Drained { node, stage: None, error: None, warning });
        }
    }

    let cordons = state.cordons.current();
    results.retain_mut(|result| {
        let member = view.member(&result.node).filter(|member| includes(target, member));
        if !is_cordoning && let Some(member) = member {
            note_remaining_cordon(&cordons, member, result);
        }
        member.is_some() || result.error.is_some() || result.warning.is_some()
    });
    results.sort_by(|a, b| a.node.cmp(&b.node));
    if let CordonTarget::Region(region) = target
        && let Some(result) = results.iter_mut().find(|result| result.warning.is_none())
    {
        result.warning = dial::warning(&state.shared.snapshot(), order, region);
    }
    results
}

/// Returns what a query selects. A cordon can be lifted even if its target is no longer known.
fn target(state: &AdminState, query: DrainQuery) -> Result<CordonTarget, Problem> {
    let snapshot = state.shared.snapshot();
    match (query.node, query.region) {
        (None, None) => Ok(CordonTarget::Node(state.peers.node.clone())),
        (Some(node), None) if snapshot.cordons.has_node(&node) => Ok(CordonTarget::Node(node)),
        (Some(node), None) => known(state, node).map(CordonTarget::Node),
        (None, Some(region)) => {
            if snapshot.cordons.has_region(&region) || snapshot.policy.fleet.region_by_name(&region).is_some()
            {
                return Ok(CordonTarget::Region(region));
            }
            let detail =
                format!("the fleet has no region `{region}`; run `graticule status` to list its regions");
            Err(ProblemKind::UnknownRegion.with(detail))
        }
        (Some(_), Some(_)) => Err(bad_query("`node` and `region` are both given")),
    }
}

fn includes(target: &CordonTarget, member: &Member) -> bool {
    match target {
        CordonTarget::Node(node) => member.announcement.node == *node,
        CordonTarget::Region(region) => member.announcement.region == *region,
    }
}

/// Refuses a cordon after which no node would be ready, or the table would be full.
fn check_remainder(after: &Cordons, view: &View, target: &CordonTarget) -> Result<(), Problem> {
    let reason = if after.cordoned_count() > Cordons::CORDONED_MAX {
        format!("at most {} nodes and regions can be cordoned", Cordons::CORDONED_MAX)
    } else if view.live().all(|node| node.draining || after.covers(&node.node, &node.region)) {
        "no live node would be left for load balancers to send clients to".to_owned()
    } else {
        return Ok(());
    };
    let detail = format!("{target} was not cordoned: {reason}; uncordon or start another node first");
    Err(ProblemKind::CordonRefused.with(detail))
}

/// Returns the result of a node. Its failure is an error if it is a live node of the target, and otherwise a warning.
fn result_of(member: &Member, is_target: bool, reply: Result<Drained, CallError>) -> Drained {
    let node = member.announcement.node.clone();
    let (label, failure) = match reply {
        Ok(result) => (result.stage, result.error),
        Err(_) if !member.alive => (None, Some(DOWN.to_owned())),
        Err(CallError::Unreachable(error)) => {
            (None, Some(format!("{error}; it gets the order when it is reachable")))
        }
        Err(error) => (None, Some(error.to_string())),
    };
    if is_target && member.alive {
        return Drained { node, stage: label, error: failure, warning: None };
    }
    let warning = failure.map(|failure| format!("`{node}`: {failure}"));
    Drained { node, stage: label.filter(|_| warning.is_none()), error: None, warning }
}

/// Says why a node of an uncordoned target gets no traffic yet.
fn note_remaining_cordon(cordons: &Cordons, member: &Member, result: &mut Drained) {
    let node = &member.announcement.node;
    let region = &member.announcement.region;
    if cordons.has_region(region) {
        result.error = Some(format!("it stays cordoned with its region; run `graticule uncordon {region}`"));
    } else if cordons.has_node(node) {
        result.warning = Some(format!("`{node}` has a cordon of its own; run `graticule uncordon {node}`"));
    }
}

const DOWN: &str = "it is down, and gets the order when it is back";
