//! One worker's references to the node's newest snapshot.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::Policy;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::request_counters::RequestCounters;
use graticule_node_state::NodeState;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

#[derive(Debug)]
pub(crate) struct SnapshotCache {
    shared: Arc<NodeState>,
    /// The newest snapshot, with its number.
    current: RefCell<(u64, SharedSnapshot)>,
    active: RefCell<Rc<ActivePolicy>>,
    policy_changed: Notify,
}

impl SnapshotCache {
    pub(super) fn new(shared: Arc<NodeState>) -> Self {
        let snapshot = shared.snapshot();
        let active = RefCell::new(Rc::new(ActivePolicy::of(&snapshot)));
        // The first request loads another one if this is not the node's first snapshot.
        Self { shared, current: RefCell::new((0, Rc::new(snapshot))), active, policy_changed: Notify::new() }
    }

    /// Returns the newest snapshot. Writes no shared memory while nothing has changed.
    pub(super) fn newest(&self) -> SharedSnapshot {
        let (number, current) = &mut *self.current.borrow_mut();
        if let Some(newer) = self.shared.snapshot_if_newer(number) {
            *current = Rc::new(newer);
        }
        Rc::clone(current)
    }

    /// Returns the part of a snapshot that is needed until a request has ended.
    pub(crate) fn active(&self, snapshot: &Snapshot) -> Rc<ActivePolicy> {
        let mut active = self.active.borrow_mut();
        if !active.is_of(snapshot) {
            *active = Rc::new(ActivePolicy::of(snapshot));
            self.policy_changed.notify_waiters();
        }
        Rc::clone(&active)
    }

    /// Waits until `holds` is true. It is evaluated now, and whenever the documents change.
    pub(crate) async fn until(&self, holds: impl Fn(&Snapshot) -> bool) {
        while !holds(&self.newest()) {
            self.policy_changed.notified().await;
        }
    }

    /// Waits until the documents change.
    pub(crate) async fn policy_changed(&self) {
        self.policy_changed.notified().await;
    }

    /// Waits until `snapshot` has been replaced, at most `until`.
    pub(crate) async fn replaced(&self, snapshot: &SharedSnapshot, until: Instant) {
        let mut published = self.shared.published();
        if Rc::ptr_eq(snapshot, &self.newest()) {
            // Either way, the next decision shows what has changed.
            let _ = timeout_at(until, published.changed()).await;
        }
    }
}

/// The part of a snapshot that is needed until a request has ended. It changes only with the documents,
/// while a snapshot changes all the time and is too large for every slow request to keep one.
#[derive(Debug)]
pub(crate) struct ActivePolicy {
    pub(crate) policy: Arc<Policy>,
    pub(super) request_counters: Arc<RequestCounters>,
    /// This node's region in the policy.
    pub(super) region: RegionIndex,
}

impl ActivePolicy {
    fn of(snapshot: &Snapshot) -> Self {
        let Snapshot { policy, request_counters, here, .. } = snapshot;
        Self {
            policy: Arc::clone(policy),
            request_counters: Arc::clone(request_counters),
            region: here.region,
        }
    }

    fn is_of(&self, snapshot: &Snapshot) -> bool {
        Arc::ptr_eq(&self.policy, &snapshot.policy)
            && Arc::ptr_eq(&self.request_counters, &snapshot.request_counters)
    }
}

/// A worker's reference to a snapshot, with a count of its own, so that workers do not contend for one
/// counter.
pub(crate) type SharedSnapshot = Rc<Arc<Snapshot>>;
