//! A purge as a call between nodes.

use graticule_gossip_core::NodeName;
use graticule_node_api::Problem;
use graticule_node_cache_core::Purge;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_policy::policy::TenantId;
use tokio::sync::oneshot;

use crate::{AdminState, RemoteCall};

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Order {
    pub(crate) tenant: TenantId,
    pub(super) purge: Purge,
    /// The caller's token, which each node verifies.
    pub(super) token: Option<String>,
}

/// Why a node has not confirmed a purge.
pub(super) struct Unconfirmed {
    pub(super) error: String,
    /// Whether it has rejected the token.
    pub(super) is_refused: bool,
}

impl Order {
    /// Returns `None` for other calls.
    pub(crate) fn of(call: &AdminCall) -> Option<Self> {
        let (tenant, purge) = call.path.strip_prefix(PREFIX)?.split_once('/')?;
        Some(Self { tenant: tenant.parse().ok()?, purge: purge.parse().ok()?, token: call.token.clone() })
    }

    pub(crate) fn apply(&self, state: &AdminState) {
        state.shared.cache.write().purge(&self.tenant, &self.purge);
    }

    pub(super) async fn send(&self, state: &AdminState, node: &NodeName) -> Result<(), Unconfirmed> {
        let order =
            AdminCall { path: format!("{PREFIX}{}/{}", self.tenant, self.purge), token: self.token.clone() };
        let answer =
            call(state, node, order).await.map_err(|error| Unconfirmed { error, is_refused: false })?;
        if answer.status == 200 {
            return Ok(());
        }
        let error = serde_json::from_slice::<Problem>(&answer.body)
            .map_or_else(|_| format!("it answered with status {}", answer.status), |problem| problem.detail);
        Err(Unconfirmed { error, is_refused: matches!(answer.status, 401 | 403) })
    }
}

/// The error says why there is no answer.
pub(super) async fn call(
    state: &AdminState,
    node: &NodeName,
    call: AdminCall,
) -> Result<AdminAnswer, String> {
    let (answer, receiver) = oneshot::channel();
    // A fleet can have more nodes than the queue has places. If it is closed, the receiver fails.
    drop(state.remote.send(RemoteCall { node: node.clone(), call, may_pass_on: true, answer }).await);
    receiver.await.map_err(|_| format!("the call to `{node}` was dropped"))?
}

const PREFIX: &str = "/v1/purge/";
