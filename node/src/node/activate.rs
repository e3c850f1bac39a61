//! Activates each new policy, by publishing it in the snapshot, as soon as the health of its pools in this region is known.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_base::RegionIndex;
use graticule_node_control::peers::Tracking;
use graticule_node_proxy::upstream::checks::CheckedPolicy;
use graticule_node_runtime::task::{Background, DropQueue};
use graticule_node_state::NodeState;
use tokio::sync::watch;
use tokio::time::sleep;

/// The state needed to activate policies.
pub(super) struct Activation {
    pub(super) shared: Arc<NodeState>,
    pub(super) tracking: Rc<Tracking>,
    /// The name of this node's region. The region's index can change with the policy.
    pub(super) region: RegionName,
    /// Runs computations and frees values whose cost grows with the number of tenants.
    pub(super) background: Arc<Background>,
}

/// Publishes checked policies and the health of their pools in the snapshot.
pub(super) async fn run(activation: Activation, mut checked: watch::Receiver<CheckedPolicy>) {
    let mut replaced = DropQueue::default();
    loop {
        tokio::select! {
            changed = checked.changed() => {
                let Ok(()) = changed else { return };
                let new = checked.borrow_and_update().clone();
                activation.publish(new, &mut replaced).await;
                // Further policies may follow before the interval has passed.
                if replaced.has_unused() {
                    replaced = activation.drop_unused(replaced).await;
                }
            }
            // Requests keep the snapshot they were routed by until they have finished.
            () = sleep(DROP_INTERVAL), if !replaced.is_empty() => replaced = activation.drop_unused(replaced).await,
        }
    }
}

impl Activation {
    /// Publishes the state of the pools, and their policy if it is new.
    async fn publish(&self, new: CheckedPolicy, replaced: &mut DropQueue) {
        if Arc::ptr_eq(&new.policy, &self.shared.snapshot().policy) {
            self.shared.update(|snapshot| snapshot.pools = new.pools);
            return;
        }
        let Some(region) = new.policy.fleet.region_by_name(&self.region) else {
            tracing::error!(region = %self.region, "the fleet document no longer has this node's region; not activated");
            return;
        };
        if self.activate(new, region, replaced).await.is_none() {
            tracing::error!(
                "cannot carry over tenant counters: computation panicked; documents not activated"
            );
        }
    }

    /// Frees the unused values of `replaced` in the background, and returns the others.
    async fn drop_unused(&self, mut replaced: DropQueue) -> DropQueue {
        let dropping = self.background.run(move || {
            replaced.drop_unused();
            replaced
        });
        dropping.await.unwrap_or_default()
    }

    /// Atomically replaces the policy and all state that is indexed by it. Returns `None` if a
    /// computation panicked.
    async fn activate(
        &self,
        CheckedPolicy { policy, pools }: CheckedPolicy,
        region: RegionIndex,
        replaced: &mut DropQueue,
    ) -> Option<()> {
        let before = self.shared.snapshot();
        let following = Arc::clone(&policy);
        replaced.push(before.pools.clone());
        replaced.push(before.request_counters.clone());
        replaced.push(before.budgets.clone());
        let follow = move || {
            (before.request_counters.follow(&before.policy, &following), before.budgets.follow(&following))
        };
        let (request_counters, budgets) = self.background.run(follow).await.ok()?;
        let mesh = self.tracking.set_fleet(&policy.fleet);
        tracing::info!(version = policy.fleet.version.0, digest = %policy.digest, "documents activated");
        self.shared.update(|snapshot| {
            snapshot.here.region = region;
            (snapshot.policy, snapshot.pools, snapshot.mesh) = (policy, pools, mesh);
            (snapshot.request_counters, snapshot.budgets) = (Arc::new(request_counters), Arc::new(budgets));
        });
        self.shared.documents_in_use.record_active(&self.shared.snapshot().policy);
        self.shared.leases.budgets_replaced.notify_one();
        Some(())
    }
}

const DROP_INTERVAL: Duration = Duration::from_secs(1);
