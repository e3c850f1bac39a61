//! A purge as a call between nodes.

use graticule_gossip_core::NodeName;
use graticule_node_api::Problem;
use graticule_node_cache_core::Purge;
use graticule_node_mesh::framing::AdminCall;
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

impl Order {
    /// Returns `None` for other calls.
    pub(crate) fn of(call: &AdminCall) -> Option<Self> {
        let (tenant, purge) = call.path.strip_prefix(PREFIX)?.split_once('/')?;
        Some(Self { tenant: tenant.parse().ok()?, purge: purge.parse().ok()?, token: call.token.clone() })
    }

    pub(crate) fn apply(&self, state: &AdminState) {
        state.shared.cache.write().purge(&self.tenant, &self.purge);
    }

    /// The error says why the node has not confirmed.
    pub(super) async fn send(&self, state: &AdminState, node: &NodeName) -> Result<(), String> {
        let call =
            AdminCall { path: format!("{PREFIX}{}/{}", self.tenant, self.purge), token: self.token.clone() };
        let (answer, receiver) = oneshot::channel();
        // A fleet can have more nodes than the queue has places. If it is closed, the receiver fails.
        drop(state.remote.send(RemoteCall { node: node.clone(), call, may_pass_on: true, answer }).await);
        let answer = receiver.await.map_err(|_| format!("the call to `{node}` was dropped"))??;
        if answer.status == 200 {
            return Ok(());
        }
        let problem = serde_json::from_slice::<Problem>(&answer.body);
        Err(problem
            .map_or_else(|_| format!("it answered with status {}", answer.status), |problem| problem.detail))
    }
}

const PREFIX: &str = "/v1/purge/";
