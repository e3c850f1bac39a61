//! Forgets nodes that are gone for good, and has every other member confirm that it has saved this.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use graticule_gossip_core::{MemberState, MeshName, NodeName, View};
use graticule_node_api::{ForgetQuery, Forgotten, Problem, UnconfirmedForget};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{
    Access, Audience, CallRefusal, CallRouter, Deadline, Pace, PeerCall,
};
use graticule_node_control::problems::{ProblemKind, unknown_node};
use graticule_node_control::tokens::bearer;
use graticule_node_mesh::mesh::Condition;
use graticule_node_mesh::roster::Roster;

use super::AdminState;
use super::encoding::order_result;
use super::problems::AdminError;
use super::query::Query;

pub(super) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    Query(query): Query<ForgetQuery>,
) -> Result<(StatusCode, Json<Forgotten>), AdminError> {
    let view = Arc::clone(&state.peers.view.borrow());
    let nodes = selected(&state, &view, query)?;
    tracing::info!(nodes = ?nodes.iter().map(NodeName::as_str).collect::<Vec<_>>(), "operator has forgotten nodes");
    here(&state, &state.members.roster().forgetting(&nodes)).await?;
    let result = at_peers(&state, &view, nodes, bearer(&headers)).await;
    Ok(order_result(result.is_complete(), result))
}

/// Has a node merge and save a roster with the forgotten nodes.
struct ForgetOrder {
    mesh: MeshName,
    roster: Roster,
}

impl PeerCall for ForgetOrder {
    type Reply = ();
    const PREFIX: &'static str = "/v1/forget-order/";

    fn access(&self) -> Access {
        Access::Role(AdminRole::Operator)
    }

    fn encode(&self) -> String {
        self.roster.text(&self.mesh)
    }

    fn decode(arguments: &str) -> Option<Self> {
        let mesh = arguments.lines().next()?.rsplit(' ').next()?.parse().ok()?;
        Some(Self { roster: Roster::parse(arguments, &mesh).ok()?, mesh })
    }
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, order: ForgetOrder| {
        if order.mesh != *state.members.mesh() {
            return Err(CallRefusal::unknown_call());
        }
        Ok(here(state, &order.roster).await?)
    });
}

/// Applies and saves an order on this node.
async fn here(state: &AdminState, order: &Roster) -> Result<(), Problem> {
    state.members.merge(order);
    state.members.save().await.map_err(|error| {
        ProblemKind::OrderNotSaved.with(format!("cannot save the order, so a restart may undo it: {error}"))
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
            Err(ProblemKind::NodeAlive.with(detail))
        }
        (Some(node), None) if state.members.roster().contains(&node) => Ok(vec![node]),
        (Some(node), None) => Err(unknown_node(node)),
        (None, Some(region)) => {
            let members = view.members.iter().filter(|(_, member)| member.announcement.region == region);
            let roster = state.members.roster();
            let departed = roster.departed().filter(|left| left.region == region).map(|left| left.node);
            let nodes = members.map(|(node, _)| node.clone()).chain(departed);
            let lost: BTreeSet<_> = nodes.filter(|node| !is_alive(node)).collect();
            if lost.is_empty() {
                let detail = format!("this node knows no node of region `{region}` that is down");
                return Err(ProblemKind::NoNodeDown.with(detail));
            }
            Ok(lost.into_iter().collect())
        }
        _ => Err(ProblemKind::BadQuery.with("expected node=NODE, or region=REGION")),
    }
}

async fn at_peers(state: &AdminState, view: &View, nodes: Vec<NodeName>, token: Option<&str>) -> Forgotten {
    let roster = state.members.roster();
    let mut errors = BTreeMap::from([(state.peers.node.clone(), None)]);
    let mut live = Vec::new();
    for (peer, member) in &view.members {
        if *peer == state.peers.node || nodes.contains(peer) || member.state() == MemberState::Left {
            continue;
        }
        if !member.alive {
            errors.insert(peer.clone(), Some("it is down, and learns it when it is back".to_owned()));
            continue;
        }
        live.push(peer.clone());
    }
    let order = |part: &[NodeName]| ForgetOrder {
        mesh: state.members.mesh().clone(),
        roster: roster.forgetting(part),
    };
    let orders = &nodes.chunks(NODES_PER_CALL_MAX).map(order).collect::<Vec<_>>();
    let ask = |peer: NodeName| async move {
        for order in orders {
            state.peers.ask(&peer, order, token).await?;
        }
        Ok(())
    };
    let answers = state.peers.ask_all(Audience::Nodes(live), Pace::Limited, Deadline::PerCall, ask).await;
    errors.extend(answers.replies.into_iter().map(|(peer, ())| (peer, None)));
    errors.extend(answers.missing.into_iter().map(|(peer, error)| (peer, Some(error.to_string()))));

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

/// Their entries must fit into the path of one call between nodes.
const NODES_PER_CALL_MAX: usize = 8;
