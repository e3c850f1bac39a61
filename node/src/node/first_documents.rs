//! Keeps clients waiting after a start until the node uses the newest documents that it can get. Those on its disk
//! may allow a region that is forbidden by now.

use std::sync::Arc;

use graticule_node_control::history::HistoryHandle;
use graticule_node_core::Policy;
use graticule_node_link::node_state::NodeState;
use tokio::sync::{mpsc, oneshot, watch};

use super::shutdown::until;

/// Ends [`NodeState::outdated`]. `reload` requests that documents be read, whose policy is then in `policies`.
pub(super) async fn wait(
    shared: Arc<NodeState>,
    history: HistoryHandle,
    reload: mpsc::Sender<oneshot::Sender<()>>,
    policies: watch::Receiver<Arc<Policy>>,
) {
    history.started().await;
    let (done, is_read) = oneshot::channel();
    if reload.send(done).await.is_ok() && is_read.await.is_ok() {
        until(&shared, |snapshot| snapshot.policy.digest == policies.borrow().digest).await;
    }
    shared.readiness.outdated.send_replace(false);
    // The supervisor treats a finished task as a failure.
    std::future::pending::<()>().await;
}
