//! Sends admin calls to other nodes.

use graticule_gossip_core::NodeName;
use graticule_node_core::framing::{AdminAnswer, AdminCall};
use tokio::sync::oneshot;

use super::{AdminState, RemoteCall};

/// Sends `call` to `node` and returns its response. The error says why there is none.
pub(super) async fn ask(state: &AdminState, node: &NodeName, call: AdminCall) -> Result<AdminAnswer, String> {
    send(state, node, call, true).await
}

pub(super) async fn send(
    state: &AdminState,
    node: &NodeName,
    call: AdminCall,
    may_pass_on: bool,
) -> Result<AdminAnswer, String> {
    let (answer, answered) = oneshot::channel();
    let sent = state.remote.try_send(RemoteCall { node: node.clone(), call, may_pass_on, answer });
    sent.map_err(|_| "too many calls to other nodes are under way; try again".to_owned())?;
    answered.await.map_err(|_| format!("the call to `{node}` was dropped"))?
}
