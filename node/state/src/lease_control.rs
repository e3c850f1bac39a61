//! What the task that holds leases shares with the rest of the node.

use std::sync::atomic::AtomicU64;

use graticule_gossip_core::NodeName;
use graticule_node_consensus::lease::{ANSWER_TIMEOUT, Violation};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// Signals to the task that holds leases, and its state.
#[derive(Debug, Default)]
pub struct LeaseControl {
    /// The snapshot has other budgets.
    pub budgets_replaced: Notify,
    /// The node has finished its last request.
    pub leaving: Notify,
    /// The number of asks that were sent to other nodes.
    pub asks: AtomicU64,
    /// The size of these asks and their answers.
    pub bytes: AtomicU64,
    status: watch::Sender<LeaseStatus>,
}

/// The state of a node's contact with the leader.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LeaseStatus {
    /// Whether the node has strict budgets for which it asks for leases.
    pub needs_leader: bool,
    /// The node that has granted leases lately.
    pub leader: Option<NodeName>,
    pub violation: Option<Violation>,
}

impl LeaseStatus {
    pub fn lacks_leader(&self) -> bool {
        self.needs_leader && self.leader.is_none()
    }
}

impl LeaseControl {
    pub fn status(&self) -> LeaseStatus {
        self.status.borrow().clone()
    }

    /// Replaces the status, and logs what has changed.
    pub fn publish(&self, status: LeaseStatus) {
        let before = self.status();
        if let Some(violation) = status.violation.filter(|_| status.violation != before.violation) {
            tracing::error!(%violation, "strict budgets may be exceeded");
        }
        match &status.leader {
            same if *same == before.leader || !status.needs_leader => {}
            Some(leader) => tracing::info!(steward = %leader, "leasing budgets from the leader"),
            None => tracing::warn!("cannot reach the leader; strict budgets reject all requests"),
        }
        self.status.send_replace(status);
    }

    /// Waits until the leader has granted leases, if the node needs any.
    pub async fn leader_found(&self) {
        self.until(|status| !status.lacks_leader()).await;
    }

    /// Returns all leases, so that other nodes need not wait until they end.
    pub async fn return_leases(&self) {
        self.leaving.notify_one();
        let _ = timeout(ANSWER_TIMEOUT, self.until(|status| !status.needs_leader || status.leader.is_none()))
            .await;
    }

    async fn until(&self, holds: impl FnMut(&LeaseStatus) -> bool) {
        // The sender outlives the receiver, so this cannot fail.
        let _ = self.status.subscribe().wait_for(holds).await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::FutureExt;
    use tokio::time::{Instant, sleep};

    use super::*;

    fn status(needs_leader: bool, leader: Option<&str>) -> LeaseStatus {
        LeaseStatus { needs_leader, leader: leader.map(|name| name.parse().unwrap()), violation: None }
    }

    async fn time_to_return(leases: &LeaseControl) -> Duration {
        let begun = Instant::now();
        leases.return_leases().await;
        begun.elapsed()
    }

    #[test]
    fn leader_is_waited_for_only_while_it_is_needed_and_missing() {
        let leases = LeaseControl::default();
        for (status, is_found) in
            [(status(false, None), true), (status(true, None), false), (status(true, Some("eu-1")), true)]
        {
            leases.publish(status);
            assert_eq!(leases.leader_found().now_or_never().is_some(), is_found, "{:?}", leases.status());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn leaving_node_waits_until_its_leases_are_returned() {
        let leases = LeaseControl::default();
        let round_trip = Duration::from_millis(80);
        leases.publish(status(true, Some("eu-1")));
        let holder = async {
            leases.leaving.notified().await;
            sleep(round_trip).await;
            leases.publish(status(false, None));
        };
        assert_eq!(tokio::join!(time_to_return(&leases), holder).0, round_trip);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_leader_delays_leaving_for_a_limited_time_and_missing_one_not_at_all() {
        let leases = LeaseControl::default();
        leases.publish(status(true, Some("eu-1")));
        assert_eq!(time_to_return(&leases).await, ANSWER_TIMEOUT);
        leases.publish(status(true, None));
        assert_eq!(time_to_return(&leases).await, Duration::ZERO);
    }
}
