//! Finds out which nodes serve a version of a tenant's document.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip_core::NodeName;
use graticule_node_api::UnconfirmedNode;
use graticule_node_api::tenants::FieldError;
use graticule_node_consensus::history::DocumentPath;
use graticule_node_mesh::framing::AdminAnswer;
use graticule_node_policy::policy::{HostPattern, MisplacedKey, TenantId};
use tokio::time::timeout;

use crate::AdminState;
use crate::confirmation::{self, ANSWER_DELAY_MAX, Answers};

/// What the known nodes say about a version.
pub(super) struct Serving {
    /// The live ones that have not said in time that they serve it.
    pub(super) pending_nodes: Vec<String>,
    /// These, and the dead ones.
    pub(super) unconfirmed_nodes: Vec<UnconfirmedNode>,
    /// Set if nodes outside the tenant's regions have a key for one of its hosts.
    pub(super) warning: Option<FieldError>,
}

/// Waits until all live nodes serve this version or a later one.
pub(super) async fn until_served(state: &AdminState, tenant: &TenantId, version: u64) -> Serving {
    let ask = |node: NodeName| async move { Ok(until_served_at(state, &node, tenant, version).await) };
    let Answers { confirmed, unconfirmed, late } =
        confirmation::ask_all(state, confirmation::WAIT_MAX, ask).await;
    let with_key: Vec<_> =
        confirmed.into_iter().filter_map(|(node, misplaced)| Some((node, misplaced?))).collect();
    let warning = with_key.first().map(|(node, host)| {
        let more = if with_key.len() > 1 {
            format!(" (nodes with such a key: {})", with_key.len())
        } else {
            String::new()
        };
        FieldError {
            pointer: String::new(),
            detail: format!(
                "node `{node}` has a key for `{host}`, but its region may not receive this tenant{more}"
            ),
            help: Some(MisplacedKey::REMEDY.to_owned()),
        }
    });
    Serving {
        pending_nodes: late.iter().map(ToString::to_string).collect(),
        unconfirmed_nodes: unconfirmed,
        warning,
    }
}

/// Responds to another node that asks whether this one serves a version. The call needs no token, because every node
/// may copy the history. The body is empty, or has a host of the tenant whose key this node must not have.
pub(crate) async fn answer_remote(state: &AdminState, path: &str) -> AdminAnswer {
    let waiting = async {
        let (tenant, version) = path.strip_prefix(PATH)?.split_once('/')?;
        let tenant = tenant.parse().ok()?;
        timeout(ANSWER_DELAY_MAX, until_served_here(state, &tenant, version.parse().ok()?)).await.ok()?;
        Some(tenant)
    };
    let Some(tenant) = waiting.await else { return AdminAnswer { status: NOT_SERVED, body: Bytes::new() } };
    let host = misplaced_host(state, &tenant).await;
    AdminAnswer { status: SERVED, body: host.map(|host| host.to_string().into()).unwrap_or_default() }
}

/// Returns whether a call of another node is one for [`answer_remote`].
pub(crate) fn is_remote_call(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Waits until a node serves the version. Returns a host whose key it must not have.
async fn until_served_at(
    state: &AdminState,
    node: &NodeName,
    tenant: &TenantId,
    version: u64,
) -> Option<HostPattern> {
    if *node == state.node {
        until_served_here(state, tenant, version).await;
        return misplaced_host(state, tenant).await;
    }
    let read = |answer: AdminAnswer| (answer.status == SERVED).then_some(answer.body);
    let body = confirmation::call_until(state, node, &format!("{PATH}{tenant}/{version}"), read).await;
    str::from_utf8(&body).ok()?.parse().ok()
}

/// Returns the first host of a tenant whose key this node has although it must not.
async fn misplaced_host(state: &AdminState, id: &TenantId) -> Option<HostPattern> {
    let snapshot = state.shared.snapshot();
    let here = snapshot.here.region;
    let tenant = Arc::clone(snapshot.policy.tenant(snapshot.policy.tenant_by_id(id)?)?);
    drop(snapshot);
    if !tenant.forbids_keys_in(here) {
        return None;
    }
    let certificates = state.certificates.clone();
    let finding = state.background.run(move || certificates.misplaced_keys(&[tenant], here));
    // A busy background thread must not delay the sign-up.
    let misplaced = timeout(KEY_CHECK_TIME_MAX, finding).await.ok()??;
    misplaced.into_iter().next().map(|key| key.host)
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
    let Some(history) = state.history.as_ref().map(graticule_node_control::history::HistoryHandle::state)
    else {
        return false;
    };
    let active = history.catalogue.versions_of(&DocumentPath::tenant(tenant)).and_then(|known| known.active);
    active.is_some_and(|active| active.contents.is_none() && active.version >= version)
}

/// The path between nodes, which the id and the version follow.
const PATH: &str = "/v1/serves/";
const SERVED: u16 = 204;
const NOT_SERVED: u16 = 404;

const KEY_CHECK_TIME_MAX: Duration = Duration::from_millis(800);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
