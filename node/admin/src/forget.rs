//! Forgets nodes that are gone for good, and has every other member confirm that it has saved this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use graticule_gossip_core::{MemberState, NodeName, View};
use graticule_node_api::{ForgetQuery, Forgotten, Problem, UnconfirmedForget};
use graticule_node_mesh::framing::AdminCall;
use graticule_node_mesh::mesh::Condition;
use graticule_node_mesh::roster::Roster;

use super::{AdminState, access, problem, problems, remote};

pub(super) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<ForgetQuery>, QueryRejection>,
) -> Response {
    let forgetting = async {
        if headers.contains_key(header::ORIGIN) {
            return Err(problems::by_a_page());
        }
        let view = Arc::clone(&state.view.borrow());
        let nodes = selected(&state, &view, problems::parameters(query)?)?;
        tracing::info!(nodes = ?nodes.iter().map(NodeName::as_str).collect::<Vec<_>>(), "operator has forgotten nodes");
        here(&state, &state.members.roster().forgetting(&nodes)).await?;
        Ok(at_peers(&state, &view, nodes, access::bearer(&headers)).await)
    };
    match forgetting.await {
        Ok(result) if result.is_complete() => Json(result).into_response(),
        Ok(result) => (StatusCode::ACCEPTED, Json(result)).into_response(),
        Err(problem) => problems::problem(problem),
    }
}

/// Returns the order in the path of another node's call, if it is such a call.
pub(super) fn remote_order(state: &AdminState, path: &str) -> Option<Roster> {
    Roster::parse(path.strip_prefix(REMOTE_PREFIX)?, state.members.mesh()).ok()
}

/// Applies and saves an order on this node.
pub(super) async fn here(state: &AdminState, order: &Roster) -> Result<(), Problem> {
    state.members.merge(order);
    state.members.save().await.map_err(|error| {
        problem(
            500,
            "not-saved",
            "Not saved",
            format!("cannot save the order, so a restart may undo it: {error}"),
        )
    })
}

/// Returns the nodes that a query selects. A node can be forgotten again, to find out whether all others have confirmed.
fn selected(state: &AdminState, view: &View, query: ForgetQuery) -> Result<Vec<NodeName>, Problem> {
    let snapshot = state.shared.snapshot();
    let peers = || snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
    // Gossip takes a moment to notice a node that is back.
    let is_alive = |node: &NodeName| {
        view.member(node).is_some_and(|member| member.alive)
            || peers().any(|peer| peer.node == *node && peer.condition == Condition::Usable)
    };
    match (query.node, query.region) {
        (Some(node), None) if is_alive(&node) => {
            let detail = format!(
                "`{node}` is alive, or has responded in the last seconds; run `graticule drain {node}` to remove it"
            );
            Err(problem(409, "forget-refused", "The node is alive", detail))
        }
        (Some(node), None) if state.members.roster().contains(&node) => Ok(vec![node]),
        (Some(node), None) => {
            let detail =
                format!("this node knows no node `{node}`; run `graticule status` to list the known ones");
            Err(problem(404, "unknown-node", "Unknown node", detail))
        }
        (None, Some(region)) => {
            let members = view.members.iter().filter(|(_, member)| member.announcement.region == region);
            let roster = state.members.roster();
            let departed = roster.departed().filter(|left| left.region == region).map(|left| left.node);
            let nodes = members.map(|(node, _)| node.clone()).chain(departed);
            let lost: BTreeSet<_> = nodes.filter(|node| !is_alive(node)).collect();
            if lost.is_empty() {
                let detail = format!("this node knows no node of region `{region}` that is down");
                return Err(problem(409, "forget-refused", "No node is down", detail));
            }
            Ok(lost.into_iter().collect())
        }
        _ => Err(problem(400, "bad-query", "Bad query", "expected node=NODE, or region=REGION".to_owned())),
    }
}

async fn at_peers(state: &AdminState, view: &View, nodes: Vec<NodeName>, token: Option<&str>) -> Forgotten {
    let roster = state.members.roster();
    let mut errors = BTreeMap::from([(state.node.clone(), None)]);
    let mut calls = Vec::new();
    for (peer, member) in &view.members {
        if *peer == state.node || nodes.contains(peer) || member.state() == MemberState::Left {
            continue;
        }
        if !member.alive {
            errors.insert(peer.clone(), Some("it is down, and learns it when it is back".to_owned()));
            continue;
        }
        for part in nodes.chunks(NODES_PER_CALL_MAX) {
            calls.push(at_peer(state, peer.clone(), &roster, part, token));
        }
    }
    for (peer, result) in stream::iter(calls).buffer_unordered(CALLS_MAX).collect::<Vec<_>>().await {
        let error = errors.entry(peer).or_default();
        *error = error.take().or(result.err());
    }

    let is_lost =
        |node: &&NodeName| view.member(node).is_some_and(|member| member.state() == MemberState::Dead);
    let lost = nodes.iter().filter(is_lost).cloned().collect();
    let mut result =
        Forgotten { voters: voters(state, &nodes), lost, forgotten: nodes, ..Forgotten::default() };
    for (node, error) in errors {
        match error {
            None => result.confirmed.push(node),
            Some(error) => result.unconfirmed.push(UnconfirmedForget { node, error }),
        }
    }
    result
}

/// Returns those of `nodes` that are voters.
fn voters(state: &AdminState, nodes: &[NodeName]) -> Vec<NodeName> {
    let Some(history) = &state.history else { return Vec::new() };
    let history = history.state();
    let votes =
        |node: &&NodeName| history.catalogue.voters().any(|voter| voter.is_voter && voter.node == **node);
    nodes.iter().filter(votes).cloned().collect()
}

/// Has `peer` forget `nodes`. The error says why it has not confirmed.
async fn at_peer(
    state: &AdminState,
    peer: NodeName,
    roster: &Roster,
    nodes: &[NodeName],
    token: Option<&str>,
) -> (NodeName, Result<(), String>) {
    let order = roster.forgetting(nodes).text(state.members.mesh());
    let call = AdminCall { path: format!("{REMOTE_PREFIX}{order}"), token: token.map(str::to_owned) };
    let result = remote::ask(state, &peer, call).await.and_then(|answer| match answer.status {
        200 => Ok(()),
        // Earlier releases take an unknown path for a bad query.
        400 => Err("its release forgets a node only by itself, after 15 minutes".to_owned()),
        status => Err(serde_json::from_slice::<Problem>(&answer.body)
            .map_or_else(|_| format!("it answered with status {status}"), |problem| problem.detail)),
    });
    (peer, result)
}

/// Followed by the text of a roster with the forgotten nodes.
const REMOTE_PREFIX: &str = "/v1/forget-order/";
/// Their entries must fit into the path of one call between nodes.
const NODES_PER_CALL_MAX: usize = 8;
/// The number of calls to other nodes that are under way at once.
const CALLS_MAX: usize = 32;
