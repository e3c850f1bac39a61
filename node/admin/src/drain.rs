//! Drains and undrains this node, another node, or all nodes of a region.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use graticule_gossip_core::{Member, NodeName};
use graticule_node_api::{DrainQuery, Drained, Problem, Route};
use graticule_node_config::config::AdminRole;
use graticule_node_control::peer_calls::{Access, CallError, CallRouter, PeerCall};
use graticule_node_control::problems::{ProblemKind, no_live_node, unknown_node};
use graticule_node_control::tokens::bearer;
use graticule_node_mesh::shutdown::ShutdownInput;

use super::AdminState;
use super::forecast::endangered_majority;
use super::problems::AdminError;
use super::query::Query;

/// Has a node drain, or cancel its drain.
struct DrainOrder<const DRAINS: bool>;

impl<const DRAINS: bool> PeerCall for DrainOrder<DRAINS> {
    type Reply = Drained;
    const PREFIX: &'static str = if DRAINS { "/v1/drain" } else { "/v1/undrain" };

    fn access(&self) -> Access {
        Access::Role(AdminRole::Operator)
    }

    fn encode(&self) -> String {
        String::new()
    }

    fn decode(arguments: &str) -> Option<Self> {
        (arguments.is_empty() || arguments.starts_with('?')).then_some(Self)
    }
}

pub(super) fn add_calls(router: &mut CallRouter, state: &Arc<AdminState>) {
    router.add(state, async |state, _: DrainOrder<true>| Ok(here(state, ShutdownInput::Drain)));
    router.add(state, async |state, _: DrainOrder<false>| Ok(here(state, ShutdownInput::Undrain)));
}

/// Drains or undrains the selected nodes one after another, so that the results are in the order of
/// their names.
pub(super) async fn post(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    uri: Uri,
    query: Result<Query<DrainQuery>, AdminError>,
) -> Result<Json<Vec<Drained>>, AdminError> {
    let input = if uri.path() == Route::Drain.path() { ShutdownInput::Drain } else { ShutdownInput::Undrain };
    let Query(query) = query.map_err(|AdminError(problem)| bad_query(&problem.detail))?;
    let mut results = Vec::new();
    let region = query.region.clone();
    let leaving = selected_nodes(&state, query)?;
    let dead_members = state.peers.dead_members();
    for node in &leaving {
        results.push(if *node == state.peers.node {
            here(&state, input)
        } else {
            send_to_node(&state, node.clone(), input, bearer(&headers)).await
        });
    }
    let last_success = results.iter_mut().rev().find(|result| result.error.is_none());
    if let Some(last_success) = last_success.filter(|_| input == ShutdownInput::Drain) {
        let majority = endangered_majority(&state, |node| leaving.contains(node));
        let warnings = [empty_region_warning(&state, &leaving), majority.as_ref().map(ToString::to_string)];
        last_success.warning =
            warnings.into_iter().flatten().reduce(|first, second| format!("{first}; {second}"));
    }
    for Member { announcement, .. } in dead_members {
        if region.as_ref() == Some(&announcement.region) && !leaving.contains(&announcement.node) {
            let warning =
                Some(format!("`{}` does not get the order: {}", announcement.node, CallError::Dead));
            results.push(Drained { node: announcement.node, stage: None, error: None, warning });
        }
    }
    Ok(Json(results))
}

/// Applies a command to this node, also for calls that another node has forwarded.
fn here(state: &AdminState, input: ShutdownInput) -> Drained {
    let error = state.drain_control.tell(input).err().map(|error| error.to_string());
    let label = state.drain_control.stage().into_str().to_owned();
    Drained { node: state.peers.node.clone(), stage: Some(label), error, warning: None }
}

async fn send_to_node(
    state: &AdminState,
    node: NodeName,
    input: ShutdownInput,
    token: Option<&str>,
) -> Drained {
    let reply = if input == ShutdownInput::Drain {
        state.peers.ask(&node, &DrainOrder::<true>, token).await
    } else {
        state.peers.ask(&node, &DrainOrder::<false>, token).await
    };
    reply.unwrap_or_else(|error| {
        let error = if error.status().is_some() { format!("`{node}`: {error}") } else { error.to_string() };
        Drained { node, stage: None, error: Some(error), warning: None }
    })
}

/// Returns the nodes that a query selects. Of a region, these are the nodes that gossip considers alive.
fn selected_nodes(state: &AdminState, query: DrainQuery) -> Result<Vec<NodeName>, Problem> {
    let region = match (query.node, query.region) {
        (None, None) => return Ok(vec![state.peers.node.clone()]),
        (Some(node), None) => return known(state, node).map(|node| vec![node]),
        (None, Some(region)) => region,
        (Some(_), Some(_)) => return Err(bad_query("`node` and `region` are both given")),
    };
    let view = state.peers.view.borrow();
    let members = view.members.values().filter(|member| member.alive && member.announcement.region == region);
    let nodes: Vec<_> = members.map(|member| member.announcement.node.clone()).collect();
    if nodes.is_empty() {
        return Err(no_live_node(region));
    }
    Ok(nodes)
}

/// Returns a warning if the region of `leaving` has no other node that is alive and not draining. All
/// nodes of `leaving` belong to one region.
fn empty_region_warning(state: &AdminState, leaving: &[NodeName]) -> Option<String> {
    let view = state.peers.view.borrow();
    let region = &view.member(leaving.first()?)?.announcement.region;
    let stays = |member: &Member| {
        let announcement = &member.announcement;
        member.alive
            && !announcement.draining
            && announcement.region == *region
            && !leaving.contains(&announcement.node)
    };
    (!view.members.values().any(stays)).then(|| {
        format!("no other node of region `{region}` is left: its backends get no requests until one is back")
    })
}

/// Returns `node` if gossip knows it, alive or not.
pub(super) fn known(state: &AdminState, node: NodeName) -> Result<NodeName, Problem> {
    if node == state.peers.node || state.peers.view.borrow().member(&node).is_some() {
        return Ok(node);
    }
    Err(unknown_node(node))
}

pub(super) fn bad_query(what: &str) -> Problem {
    let detail =
        format!("{what}; expected node=NODE, or region=REGION, or no parameter for the node that responds");
    ProblemKind::BadQuery.with(detail)
}

#[cfg(test)]
mod tests;
