//! Queues for request slots: which requests wait for a free slot and for how long, and which requests
//! are evicted for them.

use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::shared::Breaker;
use graticule_node_routing::pool::PoolCounts;
use graticule_node_routing::slots::{Admission, HolderKey, Resource, SAMPLE_INTERVAL, SlotUsage, admit};

use super::{Slot, Slots};
use crate::upstream::TargetPool;

/// How a request waits for a slot.
struct Wait {
    resource: Resource,
    client: ClientKey,
    /// Whether another request has already been evicted for this one. Its slot becomes free when it has
    /// ended.
    has_evicted: bool,
    /// The number of sampling intervals for which the request waits.
    intervals: u32,
}

/// A place in a queue, which counts towards its client's limit until this is dropped.
struct QueuePlace<'s> {
    slots: &'s Slots,
    queued: HolderKey,
}

impl Slot {
    /// Takes one of a pool's slots if one is free and no other request waits for it. Returns whether it
    /// did.
    pub(in crate::gateway) fn try_enter_pool(&self, asked: &TargetPool<'_>) -> bool {
        let counts = asked.state.counts();
        let is_free = has_free_slot(asked) && counts.waiting.in_flight() == 0;
        if is_free {
            self.set_pool(counts);
        }
        is_free
    }

    /// Waits for one of a pool's slots when [`try_enter_pool`](Self::try_enter_pool) found none. If the
    /// pool has a stalled request that can be evicted, the request waits for its slot. Otherwise it
    /// waits for the next free slot, but only if its client holds less than its share and `may_wait` is
    /// true. Fails with `Reason::Overloaded` if no slot becomes free in time.
    pub(in crate::gateway) async fn queue_for_pool(
        &self,
        asked: &TargetPool<'_>,
        may_wait: bool,
    ) -> Result<(), Reason> {
        let counts = asked.state.counts();
        let resource = Resource::Pool(counts.key());
        let client = self.client;
        let ask = SlotUsage {
            held: self.slots.holders.on_all_workers(HolderKey::new(resource, client)),
            slots_max: asked.pool.limits.requests_max,
            is_full: !has_free_slot(asked),
            others_wait: counts.waiting.in_flight() > 0,
            is_blocked_by_clients: self.slots.is_blocked_by_clients(resource, asked.pool.limits.requests_max),
        };
        let has_evicted = ask.is_full && self.slots.evict(resource, client);
        let intervals = match admit(ask) {
            Admission::Enter | Admission::Queue if may_wait => QUEUE_INTERVALS_MAX,
            _ => u32::from(has_evicted),
        };
        let wait = Wait { resource, client, has_evicted, intervals };
        let queued = Breaker::enter(&counts.waiting, QUEUE_MAX);
        if queued.is_some() && self.slots.wait(wait, || has_free_slot(asked)).await {
            self.set_pool(counts);
            return Ok(());
        }
        counts.requests.refuse();
        Err(Reason::Overloaded)
    }

    /// Releases the pool's slot of a request that is sent elsewhere.
    pub(in crate::gateway) fn leave_pool(&self) {
        self.slots.requests.borrow_mut().set_pool(self.id, None);
    }

    fn set_pool(&self, pool: &PoolCounts) {
        self.slots.requests.borrow_mut().set_pool(self.id, Some(pool.key()));
    }
}

fn has_free_slot(asked: &TargetPool<'_>) -> bool {
    asked.state.counts().requests.in_flight() < asked.pool.limits.requests_max
}

impl Slots {
    /// Decides about a request of `client` that finds all `slots_max` slots of the worker taken, or
    /// other requests waiting. An admitted request may start before the requests that were evicted for
    /// it have ended.
    pub(in crate::gateway) fn admit(&self, client: ClientKey, slots_max: u32, is_full: bool) -> Admission {
        if is_full && self.evict(Resource::Worker, client) {
            return Admission::Enter;
        }
        let held = self.holders.on_this_worker(HolderKey::new(Resource::Worker, client));
        let others_wait = self.has_waiting_requests();
        let is_blocked_by_clients = self.is_blocked_by_clients(Resource::Worker, slots_max);
        admit(SlotUsage { held, slots_max, is_full, others_wait, is_blocked_by_clients })
    }

    /// Returns whether waiting for a slot may help. The result is cached until the next sample, because
    /// many requests may need it.
    fn is_blocked_by_clients(&self, resource: Resource, slots_max: u32) -> bool {
        let known = self.blocked_by_clients.get().filter(|(of, _)| *of == resource);
        let compute = || (resource, self.requests.borrow().is_blocked_by_clients(resource, slots_max));
        let result = known.unwrap_or_else(compute);
        self.blocked_by_clients.set(Some(result));
        result.1
    }

    /// Returns whether requests wait for one of the worker's slots.
    pub(in crate::gateway) fn has_waiting_requests(&self) -> bool {
        self.waiting.in_flight() > 0
    }

    /// Returns the number of evicted requests that have not ended yet.
    pub(in crate::gateway) fn evicted(&self) -> u32 {
        self.requests.borrow().evicted()
    }

    /// Waits for one of the worker's slots. Returns whether one became free in time.
    pub(in crate::gateway) async fn queue_for_worker(
        &self,
        client: ClientKey,
        has_free_slot: impl Fn() -> bool,
    ) -> bool {
        let wait =
            Wait { resource: Resource::Worker, client, has_evicted: false, intervals: QUEUE_INTERVALS_MAX };
        let queued = Breaker::enter(&self.waiting, QUEUE_MAX);
        queued.is_some() && self.wait(wait, has_free_slot).await
    }

    /// Waits until a slot is free, and returns whether one became free in time. In each interval, a
    /// stalled request is evicted if there is one; for a slot of a pool, any worker may evict it.
    async fn wait(&self, wait: Wait, has_free_slot: impl Fn() -> bool) -> bool {
        let Wait { resource, client, mut has_evicted, intervals } = wait;
        let Some(_place) = QueuePlace::take(self, HolderKey::new(resource, client).queued()) else {
            return false;
        };
        for _ in 0..intervals {
            let _wanted = match resource {
                Resource::Pool(pool) if !has_evicted => self.shared.capacity.slots.waiters.register(pool),
                _ => None,
            };
            for _ in 0..POLLS_PER_INTERVAL {
                tokio::time::sleep(POLL_INTERVAL).await;
                if has_free_slot() {
                    return true;
                }
            }
            has_evicted = resource == Resource::Worker && self.evict(resource, client);
        }
        false
    }
}

impl<'s> QueuePlace<'s> {
    fn take(slots: &'s Slots, queued: HolderKey) -> Option<Self> {
        if slots.holders.on_this_worker(queued) >= CLIENT_QUEUE_MAX {
            return None;
        }
        slots.holders.enter(queued);
        Some(Self { slots, queued })
    }
}

impl Drop for QueuePlace<'_> {
    fn drop(&mut self) {
        self.slots.holders.leave(self.queued);
    }
}

/// The largest number of requests that wait for the slots of one worker, or of one pool.
const QUEUE_MAX: u32 = 256;
/// The largest number of requests of one client among them, at one worker.
const CLIENT_QUEUE_MAX: u32 = 32;
/// The number of sampling intervals for which a request waits: 4 s. In that time, a request that stalls
/// from its start becomes slow enough to be evicted.
const QUEUE_INTERVALS_MAX: u32 = 16;
const POLLS_PER_INTERVAL: u32 = 25;
const POLL_INTERVAL: Duration =
    Duration::from_millis(SAMPLE_INTERVAL.as_millis() as u64 / POLLS_PER_INTERVAL as u64);
