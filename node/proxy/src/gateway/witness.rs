//! Counts what one worker does for each tenant and residency rule, as evidence of residency.
//!
//! Everything is counted when it begins, so that a crash cannot hide a request that has taken long.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::policy::{ListenerName, ModelTarget, Policy, Tenant};
use graticule_node_state::{AppliedRule, EvidenceQueue, Handling, Tally, TallyBatch};
use tokio::time::timeout;

/// The counts of one worker that the node's recorder has not collected yet.
#[derive(Debug)]
pub struct Witness {
    queue: Arc<EvidenceQueue>,
    worker: usize,
    /// By the address of the tenant, which each value keeps in use.
    counters: RefCell<BTreeMap<(usize, AppliedRule), Rc<RuleCounters>>>,
    has_loss: Cell<bool>,
}

/// The counts for one rule of one version of a tenant. Requests and connections hold it for as long as they are open.
#[derive(Debug)]
pub(crate) struct RuleCounters {
    policy: Arc<Policy>,
    tenant: Arc<Tenant>,
    counts: [Cell<u64>; Handling::COUNT],
    /// Only documents name targets, which limits them.
    model_calls: RefCell<Vec<(ModelTarget, u64)>>,
}

impl Witness {
    pub(super) fn new(queue: Arc<EvidenceQueue>, worker: usize) -> Self {
        Self { queue, worker, counters: RefCell::default(), has_loss: Cell::new(false) }
    }

    /// Returns the counters for a rule of a tenant of `policy`.
    pub(crate) fn counters(
        &self,
        policy: &Arc<Policy>,
        tenant: &Arc<Tenant>,
        rule: AppliedRule,
    ) -> Rc<RuleCounters> {
        let key = (Arc::as_ptr(tenant).addr(), rule);
        if let Some(counters) = self.counters.borrow().get(&key) {
            return Rc::clone(counters);
        }
        self.insert(key, policy, tenant)
    }

    /// Counts a request that is refused before a rule is selected, for the tenant that owns the first of `hosts` with
    /// an owner.
    #[cold]
    pub(crate) fn count_unrouted(
        &self,
        policy: &Arc<Policy>,
        listener: Option<ListenerName>,
        hosts: [Option<&str>; 2],
        arrival: Handling,
    ) {
        let owner =
            hosts.into_iter().flatten().find_map(|host| policy.claims.at(listener).owner_of_host(host));
        if let Some(tenant) = owner.and_then(|owner| policy.tenant(owner)) {
            self.count_refusal(policy, tenant, AppliedRule::Unmatched, arrival);
        }
    }

    /// Counts a request that is refused before it has a record.
    #[cold]
    pub(crate) fn count_refusal(
        &self,
        policy: &Arc<Policy>,
        tenant: &Arc<Tenant>,
        rule: AppliedRule,
        arrival: Handling,
    ) {
        let counters = self.counters(policy, tenant, rule);
        counters.count(arrival);
        counters.count(Handling::Refused);
    }

    /// Hands the counts over whenever the recorder asks for them.
    pub async fn run(self: Rc<Self>) {
        let mut rounds = self.queue.rounds();
        loop {
            let round = *rounds.borrow_and_update();
            self.hand_over(round);
            while timeout(UNCOLLECTED_MAX, rounds.changed()).await.is_err() {
                // The disk hangs, and the counters keep old documents in memory.
                let discarded = self.take_tallies();
                self.has_loss.set(self.has_loss.get() || !discarded.is_empty());
            }
        }
    }

    /// Hands over the last counts of a worker that serves nothing any more.
    pub fn finish(&self) {
        self.hand_over(u64::MAX);
    }

    #[cold]
    fn insert(
        &self,
        key: (usize, AppliedRule),
        policy: &Arc<Policy>,
        tenant: &Arc<Tenant>,
    ) -> Rc<RuleCounters> {
        let counters = Rc::new(RuleCounters {
            policy: Arc::clone(policy),
            tenant: Arc::clone(tenant),
            counts: Default::default(),
            model_calls: RefCell::default(),
        });
        let mut all = self.counters.borrow_mut();
        if all.len() < COUNTERS_MAX {
            all.insert(key, Rc::clone(&counters));
        } else {
            self.has_loss.set(true);
        }
        counters
    }

    fn hand_over(&self, round: u64) {
        let batch = TallyBatch { tallies: self.take_tallies(), has_loss: self.has_loss.take() };
        self.queue.answer(self.worker, round, batch);
    }

    fn take_tallies(&self) -> Vec<Tally> {
        let mut tallies = Vec::new();
        self.counters.borrow_mut().retain(|(_, rule), counters| {
            let open = Rc::strong_count(counters) as u64 - 1;
            tallies.push(Tally {
                policy: Arc::clone(&counters.policy),
                tenant: Arc::clone(&counters.tenant),
                rule: *rule,
                counts: counters.counts.each_ref().map(Cell::take),
                model_calls: counters.model_calls.take(),
                open,
            });
            open > 0
        });
        tallies
    }
}

impl RuleCounters {
    #[inline]
    pub(crate) fn count(&self, handling: Handling) {
        let count = &self.counts[handling as usize];
        count.set(count.get() + 1);
    }

    pub(super) fn count_model_call(&self, target: &ModelTarget) {
        let mut calls = self.model_calls.borrow_mut();
        match calls.iter_mut().find(|(called, _)| called == target) {
            Some((_, count)) => *count += 1,
            None => calls.push((target.clone(), 1)),
        }
    }
}

/// The maximum number of rules for which a worker has counts.
const COUNTERS_MAX: usize = 200_000;
/// How long a worker keeps counts that nobody collects.
const UNCOLLECTED_MAX: Duration = Duration::from_mins(2);

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::{loaded, tenant};
    use graticule_node_runtime::task;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(flavor = "local", start_paused = true)]
    async fn open_request_is_counted_once_and_counts_that_nobody_collects_are_reported_as_lost() {
        let policy = Arc::new(loaded(&[tenant("acme", "allow = ['any']")]).policy);
        let queue = Arc::new(EvidenceQueue::new(1));
        let witness = Rc::new(Witness::new(Arc::clone(&queue), 0));
        let _running = task::spawn("evidence", Rc::clone(&witness).run());
        let counters = || witness.counters(&policy, &policy.tenants[0], AppliedRule::Unmatched);
        let collect = async || {
            queue.collect().await;
            let TallyBatch { tallies, has_loss } = queue.take();
            (
                tallies.iter().map(|tally| (tally.count(Handling::Served), tally.open)).collect::<Vec<_>>(),
                has_loss,
            )
        };

        let open = counters();
        open.count(Handling::Served);
        counters().count(Handling::Served);
        assert_eq!(collect().await, (vec![(2, 1)], false));
        assert_eq!(collect().await, (vec![(0, 1)], false));
        drop(open);
        assert_eq!(collect().await, (vec![(0, 0)], false));
        assert_eq!(collect().await, (vec![], false));

        counters().count(Handling::Served);
        sleep(2 * UNCOLLECTED_MAX).await;
        assert_eq!(collect().await, (vec![], true));
    }
}
