//! Reviews one worker's requests in flight, and revokes those that the documents or an operator no longer permit.
//!
//! Every request with a tenant has [`Terms`] in its slot, whatever serves it, so that no feature has to watch the rules
//! itself.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::Revocation;
use graticule_node_policy::document::changes::Move;
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::demand::FailoverSample;
use graticule_node_routing::placement::Placements;
use graticule_node_state::{Disconnection, ReviewOrder, ReviewTask};
use tokio::sync::mpsc;

use super::Gateway;
use super::terms::{Stage, Terms};

/// The task of one worker that ends what is no longer permitted.
#[derive(Debug)]
pub struct Reviewer {
    gateway: Rc<Gateway>,
    orders: mpsc::Receiver<ReviewOrder>,
    /// Those at the start of the last review.
    placements: Arc<Placements>,
}

impl Reviewer {
    pub fn new(gateway: Rc<Gateway>) -> Self {
        Self { orders: gateway.shared.revocations.subscribe(), placements: Arc::default(), gateway }
    }

    /// Reviews when the documents change, and with every sample of the slots. The samples find expired keys and confirmations, and requests
    /// that were admitted while the documents changed. A worker without requests has none.
    pub async fn run(mut self) {
        loop {
            tokio::select! {
                biased;
                Some(ReviewOrder { task, done }) = self.orders.recv() => {
                    // The caller may have given up.
                    let _ = done.send(self.carry_out(task).await);
                }
                () = self.gateway.snapshots.policy_changed() => {}
                () = self.gateway.slots.sampled.notified() => {}
            }
            self.review().await;
        }
    }

    async fn carry_out(&mut self, task: ReviewTask) -> u64 {
        match task {
            ReviewTask::Disconnect(disconnection) => self.disconnect(disconnection).await,
            ReviewTask::CountWrites(tenant) => self.count_writes(|id| *id == tenant).await,
            ReviewTask::CountHeldWrites(tenants) => {
                self.count_writes(|id| tenants.get(id.as_str()).is_some_and(Move::holds_writes)).await
            }
            ReviewTask::CountAwaited(awaited) => {
                // Each forwarded connection has a receiver.
                let forwarded =
                    if awaited.includes_forwarded() { self.gateway.disconnected.receiver_count() } else { 0 };
                (self.gateway.slots.count_awaited(&awaited) + forwarded) as u64
            }
            ReviewTask::SampleFailover(samples) => {
                // The caller may have given up.
                drop(samples.try_send(self.sample_failover().await));
                0
            }
        }
    }

    /// Counts the writes of the selected tenants that a backend of this region may have.
    async fn count_writes(&mut self, is_selected: impl Fn(&TenantId) -> bool) -> u64 {
        // This finds the writes that began before the tenant had a primary, or before its move.
        self.review().await;
        let is_counted = |terms: &Terms| {
            terms.is_write_here() && terms.tenant().is_some_and(|tenant| is_selected(&tenant.id))
        };
        self.gateway.slots.count(is_counted) as u64
    }

    /// Samples the requests at pools, each with the same chance.
    async fn sample_failover(&self) -> Vec<FailoverSample> {
        let Gateway { slots, world, random, .. } = &*self.gateway;
        let ids: Vec<_> = slots.ids().filter(|id| slots.read_at_pool(*id, |_, _| ()).is_some()).collect();
        let step = ids.len().div_ceil(SAMPLES_MAX).max(1);
        let snapshot = self.gateway.snapshot();
        let mut samples = Vec::new();
        let mut started = world.clock.now();
        for id in ids.into_iter().skip(random.next_u32() as usize % step).step_by(step) {
            let sample = slots.read_at_pool(id, |terms, pool| {
                terms.failover_sample(&snapshot, pool, step, random.next_u32())
            });
            samples.extend(sample.flatten());
            if world.clock.now().since(started) >= TURN_MAX {
                tokio::task::yield_now().await;
                started = world.clock.now();
            }
        }
        samples
    }

    async fn review(&mut self) {
        let placements = Arc::clone(&self.gateway.snapshot().placements);
        let has_new_placements = !Arc::ptr_eq(&self.placements, &placements);
        self.placements = placements;
        let gateway = &self.gateway;
        let now = gateway.world.clock.wall();
        self.for_each(|| {
            // The documents must be at least as new as those of any request, also of one that began in a pause.
            let snapshot = gateway.snapshot();
            let active = gateway.snapshots.active(&snapshot);
            let confirmations = &gateway.shared.confirmations;
            let moment = gateway.world.clock.now();
            move |terms: &mut Terms, stage: Stage| {
                let is_due = terms.is_due(&active, now, moment);
                (is_due || terms.is_primary_due(has_new_placements)).then(|| {
                    if is_due {
                        terms.review(&snapshot, &active, confirmations, now, moment)?;
                    }
                    terms.review_primary(&snapshot, stage, moment)
                })
            }
        })
        .await;
    }

    /// Returns the number of revoked requests of this node's own clients.
    async fn disconnect(&self, disconnection: Disconnection) -> u64 {
        let revoked = std::cell::Cell::new(0);
        self.for_each(|| {
            |terms: &mut Terms, _: Stage| {
                terms.is_covered_by(&disconnection).then(|| {
                    revoked.set(revoked.get() + u64::from(terms.is_of_own_client()));
                    Err(Revocation::Operator)
                })
            }
        })
        .await;
        // A node that forwards a connection does not know its consumers.
        if disconnection.consumer.is_none() {
            // This fails if no connection is forwarded.
            let _ = self.gateway.disconnected.send(disconnection.tenant);
        }
        revoked.get()
    }

    /// Reviews all requests in short turns. `begin_turn` returns the review for one turn, which returns `None` if it had
    /// nothing to do.
    async fn for_each<R>(&self, begin_turn: impl Fn() -> R)
    where
        R: Fn(&mut Terms, Stage) -> Option<Result<(), Revocation>>,
    {
        let Gateway { slots, world, .. } = &*self.gateway;
        let mut ids = slots.ids().peekable();
        while ids.peek().is_some() {
            let review = begin_turn();
            let started = world.clock.now();
            let mut ended = 0;
            for id in ids.by_ref().take(TURN_REQUESTS_MAX) {
                let mut has_worked = false;
                ended += usize::from(slots.review(id, started, |terms, stage| {
                    let reviewed = review(terms, stage);
                    has_worked = reviewed.is_some();
                    reviewed.unwrap_or(Ok(()))
                }));
                if ended >= TURN_ENDS_MAX || has_worked && world.clock.now().since(started) >= TURN_MAX {
                    break;
                }
            }
            if ids.peek().is_some() {
                tokio::task::yield_now().await;
            }
        }
    }
}

/// How long the worker reviews before its requests have their turn.
const TURN_MAX: Duration = Duration::from_millis(1);
/// The requests that one turn looks at, even if none needs a review.
const TURN_REQUESTS_MAX: usize = 8_192;
/// The requests that one turn ends. Their tasks have work to do, too.
const TURN_ENDS_MAX: usize = 128;
const SAMPLES_MAX: usize = 64;
