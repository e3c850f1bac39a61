//! Finds the nodes that use the history up to a change. Digests of documents cannot show that while further changes
//! arrive, because each node then passes through other states.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use futures_util::future::join_all;
use graticule_gossip_core::{NodeName, RefusedDocuments};
use graticule_node_api::Problem;
use graticule_node_api::history::UseQuery;
use graticule_node_consensus::history::{Catalogue, ChangeId, ChangeRecord, ChangeState, DocumentKind};
use graticule_node_control::history::HistoryHandle;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_policy::policy::Policy;
use tokio::time::{sleep, timeout};

use super::problems::{bad_query, parameters, problem};
use super::{AdminState, remote};

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UseQuery>, QueryRejection>,
) -> Response {
    let asking = async {
        let index = parameters(query)?.change.map(|change| change.parse::<u64>()).transpose();
        let index = index.map_err(|_| bad_query("expected change=NUMBER"))?;
        Ok::<_, Problem>(using_nodes(&state, index).await)
    };
    asking.await.map_or_else(problem, |nodes| Json(nodes).into_response())
}

/// Responds to another node. The call needs no token, because every node may copy the history.
pub(super) async fn answer_remote(state: &AdminState, path: &str) -> AdminAnswer {
    let parse = || {
        let (index, accepted_ms) = path.strip_prefix(PATH)?.split_once('/')?;
        Some(ChangeId { index: index.parse().ok()?, accepted_ms: accepted_ms.parse().ok()? })
    };
    let is_used = match parse() {
        Some(change) => is_used_soon(state, change).await,
        None => false,
    };
    AdminAnswer { status: if is_used { USED } else { NOT_USED }, body: bytes::Bytes::new() }
}

/// Returns whether a call of another node is one for [`answer_remote`].
pub(super) fn is_remote_call(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Asks all live nodes about a change, by default the latest.
async fn using_nodes(state: &AdminState, index: Option<u64>) -> Vec<String> {
    let Some(change) = change_id(state, index) else { return Vec::new() };
    let others: Vec<_> = state.view.borrow().live().map(|node| node.node.clone()).collect();
    let nodes: Vec<_> =
        others.into_iter().filter(|node| *node != state.node).chain([state.node.clone()]).collect();
    let answers = join_all(nodes.iter().map(|node| is_used_at(state, node, change))).await;
    nodes.iter().zip(answers).filter(|(_, is_used)| *is_used).map(|(node, _)| node.to_string()).collect()
}

fn change_id(state: &AdminState, index: Option<u64>) -> Option<ChangeId> {
    let history = state.history.as_ref()?.state();
    let change = match index {
        Some(index) => history.catalogue.change_at(index)?,
        None => history.catalogue.changes().next_back()?,
    };
    Some(ChangeId { index: change.index, accepted_ms: change.accepted_ms })
}

async fn is_used_at(state: &AdminState, node: &NodeName, change: ChangeId) -> bool {
    if *node == state.node {
        return is_used_soon(state, change).await;
    }
    let call = AdminCall { path: format!("{PATH}{}/{}", change.index, change.accepted_ms), token: None };
    remote::ask(state, node, call).await.is_ok_and(|answer| answer.status == USED)
}

async fn is_used_soon(state: &AdminState, change: ChangeId) -> bool {
    let polling = async {
        while !is_used_here(state, change) {
            sleep(POLL_INTERVAL).await;
        }
    };
    timeout(ANSWER_DELAY_MAX, polling).await.is_ok()
}

/// A node reloads all documents together. If it refuses none and serves the result of this change or a later one, it
/// therefore uses everything before it too.
fn is_used_here(state: &AdminState, change: ChangeId) -> bool {
    let Some(history) = state.history.as_ref().map(HistoryHandle::state) else { return false };
    let catalogue = &history.catalogue;
    let snapshot = state.shared.snapshot();
    let mut later = catalogue.changes().rev().take_while(|later| later.index >= change.index);
    catalogue.change_at(change.index).is_some_and(|known| known.accepted_ms == change.accepted_ms)
        && history.rejected.is_empty()
        && state.shared.reloads.documents() == RefusedDocuments::default()
        && later.any(|later| is_served(later, catalogue, &snapshot.policy))
}

/// Returns whether the policy shows the effect of a change on its first document, if that is a tenant's.
fn is_served(change: &ChangeRecord, catalogue: &Catalogue, policy: &Policy) -> bool {
    let Some(document) = change.documents.first() else { return false };
    let DocumentKind::Tenant(id) = document.path.kind() else { return false };
    if let Some(served) = policy.tenant_by_id(&id).and_then(|at| policy.tenant(at)) {
        return served.version.0 >= document.version;
    }
    // An erasure removes a tenant that was absent already.
    let was_present = catalogue.previous(&document.path).is_some_and(|previous| previous.contents.is_some());
    document.is_removed && change.state == ChangeState::Active && was_present
}

/// The path between nodes, which the index and the time of the change follow.
const PATH: &str = "/v1/uses/";
const USED: u16 = 204;
const NOT_USED: u16 = 404;

/// How long a node waits for the change before it responds. Calls between nodes may take 3 s.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
