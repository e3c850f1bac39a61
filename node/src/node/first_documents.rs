//! Keeps clients waiting after a start until the node uses the newest documents that it can get. Those on its disk
//! may allow a region that is forbidden by now.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_control::history::HistoryHandle;
use graticule_node_policy::policy::Policy;
use graticule_node_state::NodeState;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

use super::missing_tenants;
use super::shutdown::until;

/// Ends [`NodeState::outdated`]. `reload` requests that documents be read, whose policy is then in `policies`.
/// Then it keeps track of missing tenants, and never ends.
pub(super) async fn wait(
    shared: Arc<NodeState>,
    history: HistoryHandle,
    reload: mpsc::Sender<oneshot::Sender<()>>,
    policies: watch::Receiver<Arc<Policy>>,
    is_first_start: bool,
) {
    history.started().await;
    let (done, is_read) = oneshot::channel();
    if reload.send(done).await.is_ok() && is_read.await.is_ok() {
        until(&shared, |snapshot| snapshot.policy.digest == policies.borrow().digest).await;
    }
    // Tenants with `unconfirmed_max` are refused until then. Those without must not wait for a leader that is gone.
    let _ = timeout(CONFIRMATION_WAIT_MAX, until_confirmed(&shared)).await;
    shared.readiness.outdated.send_replace(false);
    missing_tenants::follow(&shared, &history, is_first_start).await;
}

async fn until_confirmed(shared: &NodeState) {
    let is_confirmed = || shared.confirmations.current().is_some_and(|known| known.by_leader().is_some());
    while shared.snapshot().policy.needs_confirmations && !is_confirmed() {
        sleep(POLL_INTERVAL).await;
    }
}

const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
