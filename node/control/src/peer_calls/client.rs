//! Sends admin calls to other nodes.

use graticule_gossip_core::NodeName;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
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
    let (answer, receiver) = oneshot::channel();
    let sent = state.remote.try_send(RemoteCall { node: node.clone(), call, may_pass_on, answer });
    sent.map_err(|_| "too many calls to other nodes are under way; try again".to_owned())?;
    receiver.await.map_err(|_| format!("the call to `{node}` was dropped"))?
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::tests::state;

    fn call() -> AdminCall {
        AdminCall { path: "/v1/drain".to_owned(), token: None }
    }

    #[test]
    fn call_fails_at_once_if_the_queue_is_full() {
        let (state, calls) = state();
        let node = "edge-1".parse().unwrap();
        for _ in 0..calls.max_capacity() {
            assert!(ask(&state, &node, call()).now_or_never().is_none());
        }
        let error = ask(&state, &node, call()).now_or_never().unwrap().unwrap_err();
        assert!(error.contains("try again"), "{error}");
    }

    #[tokio::test]
    async fn dropped_call_fails_with_the_name_of_its_node() {
        let (state, mut calls) = state();
        let node = "edge-1".parse().unwrap();
        let (answer, ()) = tokio::join!(ask(&state, &node, call()), calls.recv().map(drop));
        assert!(answer.unwrap_err().contains("`edge-1`"));
    }
}
