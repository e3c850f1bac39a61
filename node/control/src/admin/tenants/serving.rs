//! Finds out whether all live nodes serve a version of a tenant's document.

use std::time::Duration;

use futures_util::future::join_all;
use graticule_gossip_core::{NodeName, View};
use graticule_node_consensus::history::DocumentPath;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_policy::policy::TenantId;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::admin::{AdminState, RemoteCall};

/// Waits until all live nodes serve this version or a later one. Returns those that have not said so in time.
pub(super) async fn pending_nodes(state: &AdminState, tenant: &TenantId, version: u64) -> Vec<String> {
    let others: Vec<_> = state.view.borrow().live().map(|node| node.node.clone()).collect();
    let nodes = others.iter().filter(|node| **node != state.node).chain([&state.node]);
    let pending = nodes.map(|node| async move {
        let waiting = timeout(WAIT_MAX, until_served_at(state, node, tenant, version));
        waiting.await.is_err().then(|| node.to_string())
    });
    join_all(pending).await.into_iter().flatten().collect()
}

/// Responds to another node that asks whether this one serves a version. The call needs no token, because every node
/// may copy the history.
pub(in crate::admin) async fn answer_remote(state: &AdminState, path: &str) -> AdminAnswer {
    let waiting = async {
        let (tenant, version) = path.strip_prefix(PATH)?.split_once('/')?;
        let tenant = tenant.parse().ok()?;
        timeout(ANSWER_DELAY_MAX, until_served_here(state, &tenant, version.parse().ok()?)).await.ok()
    };
    AdminAnswer { status: waiting.await.map_or(NOT_SERVED, |()| SERVED), body: bytes::Bytes::new() }
}

/// Returns whether a call of another node is one for [`answer_remote`].
pub(in crate::admin) fn is_remote_call(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Waits until a node serves the version, or is no longer alive.
async fn until_served_at(state: &AdminState, node: &NodeName, tenant: &TenantId, version: u64) {
    if *node == state.node {
        return until_served_here(state, tenant, version).await;
    }
    let asking = async {
        let call = AdminCall { path: format!("{PATH}{tenant}/{version}"), token: None };
        while ask(state, node, call.clone()).await != Some(SERVED) {
            sleep(RETRY_PAUSE).await;
        }
    };
    let mut view = state.view.clone();
    let is_gone = |view: &View| view.live().all(|live| live.node != *node);
    tokio::select! {
        biased;
        () = asking => {}
        () = async { drop(view.wait_for(|view| is_gone(view)).await) } => {}
    }
}

/// Waits for room in the queue, because the calls of one batch all ask at the same moment.
async fn ask(state: &AdminState, node: &NodeName, call: AdminCall) -> Option<u16> {
    let (answer, answered) = oneshot::channel();
    state.remote.send(RemoteCall { node: node.clone(), call, may_pass_on: true, answer }).await.ok()?;
    Some(answered.await.ok()?.ok()?.status)
}

async fn until_served_here(state: &AdminState, tenant: &TenantId, version: u64) {
    let mut snapshots = state.shared.published();
    while !is_served_here(state, tenant, version) {
        // A removal of a tenant that is not served changes no snapshot.
        let _ = timeout(RETRY_PAUSE, snapshots.changed()).await;
    }
}

fn is_served_here(state: &AdminState, tenant: &TenantId, version: u64) -> bool {
    let snapshot = state.shared.snapshot();
    if let Some(served) = snapshot.policy.tenant_by_id(tenant).and_then(|at| snapshot.policy.tenant(at)) {
        return served.version.0 >= version;
    }
    let Some(history) = state.history.as_ref().map(crate::history::HistoryHandle::state) else {
        return false;
    };
    let active = history.catalogue.versions_of(&DocumentPath::tenant(tenant)).and_then(|known| known.active);
    active.is_some_and(|active| active.contents.is_none() && active.version >= version)
}

/// The path between nodes, which the id and the version follow.
const PATH: &str = "/v1/serves/";
const SERVED: u16 = 204;
const NOT_SERVED: u16 = 404;

/// Long enough for gossip to notice that a node has died.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// How long a node waits for the version before it responds. Calls between nodes may take 3 s.
const ANSWER_DELAY_MAX: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
