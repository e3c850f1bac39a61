//! One worker's request slots: tracks which requests hold them, queues others, and evicts stalled requests when slots
//! are short.
//!
//! [`graticule_node_routing::slots`] decides which request to evict. This module samples the progress of
//! all requests and ends those that are evicted.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use graticule_node_atomics::{Breaker, InFlight, InFlightGuard};
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::{Reason, Revocation};
use graticule_node_mesh::shutdown::AwaitedRequests;
use graticule_node_policy::policy::TenantIndex;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::pool::PoolCounts;
use graticule_node_routing::slots::{
    Admission, Crowding, HolderKey, RequestId, Requests, Resource, SAMPLE_INTERVAL, SlotUsage,
    WorkerSlotHolders, admit,
};
use graticule_node_runtime::task;
use graticule_node_state::NodeState;
use tokio::sync::Notify;

use super::terms::Terms;
use crate::body::Traffic;
use crate::upstream::TargetPool;

mod eviction;
mod flow;
mod revocation;
mod signal;

pub(crate) use eviction::{Eviction, UnlessEvicted};
use flow::Flow;
pub(crate) use revocation::Revocable;
pub(crate) use signal::RevocationSignal;

/// The request slots of one worker.
#[derive(derive_more::Debug)]
#[debug("Slots {{ waiting: {waiting:?}, .. }}")]
pub(crate) struct Slots {
    shared: Arc<NodeState>,
    /// Counts the requests that hold a slot.
    pub(super) in_flight: InFlight,
    /// The number of slots.
    capacity: u32,
    holders: WorkerSlotHolders,
    requests: RefCell<Requests<Flow>>,
    /// Whether the task that samples the requests is running.
    is_monitoring: Cell<bool>,
    /// Notified after every sample.
    pub(super) sampled: Notify,
    /// Counts the requests that wait for one of the worker's own slots.
    waiting: Breaker,
    /// The number of requests that were evicted since the last log line about evictions.
    unlogged_evictions: Cell<u32>,
    /// The last result of `is_blocked_by_clients`, with its resource; cleared with every sample.
    blocked_by_clients: Cell<Option<(Resource, bool)>>,
    /// Which tenant and client hold most of the slots; cleared with every sample.
    crowding: Cell<Option<Crowding>>,
}

/// The slots that one request holds: one of the worker's, and one of the pool that it was last sent to.
/// Dropping this releases both.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Rc<Slots>,
    id: RequestId,
    client: ClientKey,
    _guard: Option<InFlightGuard>,
}

/// Makes slots for the tasks of a request, also when its own is out of reach.
pub(crate) struct TaskSlots {
    slots: Rc<Slots>,
    client: ClientKey,
    terms: Option<Terms>,
}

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
struct QueueEntry<'s> {
    slots: &'s Slots,
    queued: HolderKey,
}

impl Slots {
    pub(crate) fn new(
        shared: Arc<NodeState>,
        worker: usize,
        in_flight: InFlight,
        slots_max: u32,
    ) -> Rc<Self> {
        let holders = shared.capacity.slots.holders.worker(worker);
        let requests = RefCell::new(Requests::new(holders.clone()));
        Rc::new(Self {
            shared,
            in_flight,
            capacity: slots_max,
            holders,
            requests,
            is_monitoring: Cell::default(),
            sampled: Notify::new(),
            waiting: Breaker::new(),
            unlogged_evictions: Cell::default(),
            blocked_by_clients: Cell::default(),
            crowding: Cell::default(),
        })
    }

    /// Takes one of the worker's slots for a request of `client`. `guard` counts the request as in
    /// flight.
    pub(crate) fn take(self: &Rc<Self>, client: ClientKey, guard: InFlightGuard) -> Slot {
        let id = self.requests.borrow_mut().enter(client, Flow::default());
        if !self.is_monitoring.replace(true) {
            task::spawn_detached("slots", Rc::clone(self).monitor());
        }
        Slot { slots: Rc::clone(self), id, client, _guard: Some(guard) }
    }

    /// Counts a request as in flight if it gets one of the worker's slots. `client` is called only if slots are
    /// short. Returns `Admission::Queue` or `Admission::Refuse` as the error if there is no slot.
    pub(crate) fn acquire(&self, client: impl FnOnce() -> ClientKey) -> Result<InFlightGuard, Admission> {
        if !self.has_waiting_requests()
            && let Some(guard) = self.in_flight.try_enter(self.capacity)
        {
            return Ok(guard);
        }
        let is_full = self.in_flight.count() >= self.capacity;
        match self.admit(client(), is_full) {
            // Evicted requests still count as in flight until their tasks run, so the limit is raised by
            // their number.
            Admission::Enter => {
                let slots_max = self.capacity.saturating_add(self.requests.borrow().evicted());
                self.in_flight.try_enter(slots_max).ok_or(Admission::Refuse)
            }
            refused => Err(refused),
        }
    }

    /// Decides about a request of `client` that finds all slots of the worker taken, or
    /// other requests waiting. An admitted request may start before the requests that were evicted for
    /// it have ended.
    fn admit(&self, client: ClientKey, is_full: bool) -> Admission {
        if is_full && self.evict(Resource::Worker, client) {
            return Admission::Enter;
        }
        let slots_max = self.capacity;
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

    /// Returns the number of taken slots, and of all.
    pub(crate) fn usage(&self) -> (u32, u32) {
        (self.in_flight.count(), self.capacity)
    }

    /// Returns the number of requests for which a restart waits.
    pub(super) fn count_awaited(&self, awaited: &AwaitedRequests) -> usize {
        let ids = self.ids();
        let mut requests = self.requests.borrow_mut();
        ids.filter(|id| requests.get_mut(*id).is_some_and(|flow| flow.is_awaited(awaited))).count()
    }

    /// Returns whether requests wait for one of the worker's slots.
    fn has_waiting_requests(&self) -> bool {
        self.waiting.in_flight() > 0
    }

    /// Waits for one of the worker's slots; `None` if none becomes free in time.
    pub(crate) async fn queue_for_worker(&self, client: ClientKey) -> Option<InFlightGuard> {
        let wait =
            Wait { resource: Resource::Worker, client, has_evicted: false, intervals: QUEUE_INTERVALS_MAX };
        let _queued = Breaker::enter(&self.waiting, QUEUE_MAX)?;
        let is_free = self.wait(wait, || self.in_flight.count() < self.capacity).await;
        is_free.then(|| self.in_flight.try_enter(self.capacity)).flatten()
    }

    /// Waits until a slot is free, and returns whether one became free in time. In each interval, a
    /// stalled request is evicted if there is one; for a slot of a pool, any worker may evict it.
    async fn wait(&self, wait: Wait, has_free_slot: impl Fn() -> bool) -> bool {
        let Wait { resource, client, mut has_evicted, intervals } = wait;
        let Some(_entry) = QueueEntry::take(self, HolderKey::new(resource, client).queued()) else {
            return false;
        };
        for _ in 0..intervals {
            let _registration = match resource {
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

    /// Samples the progress of all requests while there are any, and evicts stalled ones whose pool
    /// slots any worker needs.
    async fn monitor(self: Rc<Self>) {
        let mut samples_until_log = 0;
        while !self.requests.borrow().is_empty() {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            self.requests.borrow_mut().sample(Flow::sample);
            self.sampled.notify_one();
            self.blocked_by_clients.set(None);
            self.crowding.set(None);
            let slowest = |pool| self.requests.borrow().eviction_candidate(Resource::Pool(pool), 0);
            self.shared.capacity.slots.waiters.serve(slowest, |id| self.end(id));
            if samples_until_log > 0 {
                samples_until_log -= 1;
            } else if self.unlogged_evictions.get() > 0 {
                let requests = self.unlogged_evictions.take();
                tracing::warn!(requests, "evicted stalled requests: other requests needed their slots");
                samples_until_log = SAMPLES_BETWEEN_LOGS;
            }
        }
        self.is_monitoring.set(false);
    }

    /// Evicts the slowest request that has to give its slot to a request of `client`. Returns whether
    /// there was one.
    fn evict(&self, resource: Resource, client: ClientKey) -> bool {
        let held = self.holders.on_all_workers(HolderKey::new(resource, client));
        let slowest = self.requests.borrow().eviction_candidate(resource, held);
        slowest.is_some_and(|id| {
            self.end(id);
            true
        })
    }

    /// Ends a request. Before it has a response, waking its task is enough, because [`Eviction`] then
    /// ends the request. Once it has a response, its task is aborted, because the HTTP library does not
    /// poll the body while the client does not read.
    fn end(&self, id: RequestId) {
        let mut requests = self.requests.borrow_mut();
        let Some(flow) = requests.evict(id) else { return };
        self.shared.capacity.slots.evictions.count(flow.stalled());
        self.unlogged_evictions.set(self.unlogged_evictions.get() + 1);
        let task = flow.task().cloned();
        let has_response = flow.has_response();
        drop(requests);
        match task {
            Some(task) if has_response => task::abort_by_waker(&task),
            Some(task) => task.wake(),
            None => {}
        }
    }

    fn update(&self, id: RequestId, change: impl FnOnce(&mut Flow)) {
        if let Some(flow) = self.requests.borrow_mut().get_mut(id) {
            change(flow);
        }
    }
}

impl Slot {
    /// Returns the client whose request holds the slots.
    pub(crate) fn client(&self) -> ClientKey {
        self.client
    }

    /// Returns a slot for a task that works for this request, and is not counted as in flight a second time.
    pub(crate) fn for_task(&self) -> Self {
        self.task_slots().slot()
    }

    pub(crate) fn task_slots(&self) -> TaskSlots {
        let terms = self.read_terms(|terms| Some(terms.for_task()));
        TaskSlots { slots: Rc::clone(&self.slots), client: self.client, terms }
    }

    /// Counts the slot for `tenant`. Fails if the tenant floods this worker, and the slot is kept for others.
    pub(crate) fn assign(&self, snapshot: &Snapshot, tenant: TenantIndex) -> Result<(), Reason> {
        self.slots.requests.borrow_mut().set_tenant(self.id, tenant);
        let is_reserved = Crowding::is_in_reserve(self.slots.in_flight.count(), self.slots.capacity)
            && snapshot.policy.tenants.len() > 1;
        if is_reserved && !self.may_use_reserve(tenant) { Err(Reason::Overloaded) } else { Ok(()) }
    }

    /// Returns whether the request may keep one of the worker's last slots: if it is not part of a flood, or
    /// in place of a stalled request.
    fn may_use_reserve(&self, tenant: TenantIndex) -> bool {
        let crowding = self.slots.crowding.take().unwrap_or_else(|| self.slots.requests.borrow().crowding());
        let free = self.slots.capacity.saturating_sub(self.slots.in_flight.count());
        let is_flood = crowding.includes(tenant, self.client, free);
        self.slots.crowding.set(Some(crowding));
        !is_flood || self.slots.evict(Resource::Worker, self.client)
    }

    /// Sets the counter of the bytes that are read of the request's body.
    pub(crate) fn set_upload(&self, upload: Traffic) {
        self.slots.update(self.id, |flow| flow.set_upload(upload));
    }

    /// Records that the request has a response, which has not been polled yet.
    pub(crate) fn start_response(&self) {
        self.slots.update(self.id, Flow::start_response);
    }

    /// Records that the response body is polled for more data. Returns the [objection](Self::objection) to it.
    pub(crate) fn record_response_poll(&self, cx: &Context<'_>) -> Option<Revocation> {
        let mut requests = self.slots.requests.borrow_mut();
        let flow = requests.get_mut(self.id)?;
        flow.set_task(cx.waker());
        flow.record_response_poll();
        flow.objection()
    }

    /// Records that bytes of the response body were passed on.
    pub(crate) fn record_response_bytes(&self, bytes: usize) {
        self.slots.update(self.id, |flow| flow.record_response_bytes(bytes));
    }

    pub(crate) fn is_evicted(&self) -> bool {
        self.slots.requests.borrow().is_evicted(self.id)
    }

    /// Returns what cancels the work on the response if the request is evicted.
    pub(crate) fn eviction(&self) -> Eviction {
        Eviction::new(Rc::clone(&self.slots), self.id)
    }

    /// Takes one of a pool's slots if one is free and no other request waits for it. Returns whether it
    /// did.
    pub(crate) fn try_enter_pool(&self, target: &TargetPool<'_>) -> bool {
        let counts = target.state.counts();
        let is_free = has_free_slot(target) && counts.waiting.in_flight() == 0;
        if is_free {
            self.set_pool(counts);
        }
        is_free
    }

    /// Waits for one of a pool's slots when [`try_enter_pool`](Self::try_enter_pool) found none. If the
    /// pool has a stalled request that can be evicted, the request waits for its slot. Otherwise it
    /// waits for the next free slot, but only if its client holds less than its share and `may_wait` is
    /// true. Fails with `Reason::Overloaded` if no slot becomes free in time.
    pub(crate) async fn queue_for_pool(&self, target: &TargetPool<'_>, may_wait: bool) -> Result<(), Reason> {
        let counts = target.state.counts();
        let resource = Resource::Pool(counts.key());
        let client = self.client;
        let usage = SlotUsage {
            held: self.slots.holders.on_all_workers(HolderKey::new(resource, client)),
            slots_max: target.requests_max(),
            is_full: !has_free_slot(target),
            others_wait: counts.waiting.in_flight() > 0,
            is_blocked_by_clients: self.slots.is_blocked_by_clients(resource, target.requests_max()),
        };
        let has_evicted = usage.is_full && self.slots.evict(resource, client);
        let intervals = match admit(usage) {
            Admission::Enter | Admission::Queue if may_wait => QUEUE_INTERVALS_MAX,
            _ => u32::from(has_evicted),
        };
        let wait = Wait { resource, client, has_evicted, intervals };
        let queued = Breaker::enter(&counts.waiting, QUEUE_MAX);
        if queued.is_some() && self.slots.wait(wait, || has_free_slot(target)).await {
            self.set_pool(counts);
            return Ok(());
        }
        counts.requests.refuse();
        Err(Reason::Overloaded)
    }

    /// Releases the pool's slot of a request that is sent elsewhere.
    pub(crate) fn leave_pool(&self) {
        self.slots.requests.borrow_mut().set_pool(self.id, None);
    }

    fn set_pool(&self, pool: &PoolCounts) {
        self.slots.requests.borrow_mut().set_pool(self.id, Some(pool.key()));
    }
}

impl TaskSlots {
    /// See [`Slot::for_task`].
    pub(crate) fn slot(&self) -> Slot {
        let flow = Flow::of_task(self.terms.as_ref().map(Terms::for_task));
        let id = self.slots.requests.borrow_mut().enter(self.client, flow);
        let slot = Slot { slots: Rc::clone(&self.slots), id, client: self.client, _guard: None };
        // The task of the request may take the response over, and needs the time to end it.
        slot.end_gracefully();
        slot
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let flow = self.slots.requests.borrow_mut().leave(self.id);
        // Dropped after the borrow has ended, because it holds a waker whose task may hold other slots.
        drop(flow);
    }
}

fn has_free_slot(target: &TargetPool<'_>) -> bool {
    target.state.counts().requests.in_flight() < target.requests_max()
}

impl<'s> QueueEntry<'s> {
    fn take(slots: &'s Slots, queued: HolderKey) -> Option<Self> {
        if slots.holders.on_this_worker(queued) >= CLIENT_QUEUE_MAX {
            return None;
        }
        slots.holders.enter(queued);
        Some(Self { slots, queued })
    }
}

impl Drop for QueueEntry<'_> {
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
/// The number of samples between two log lines about evictions: 10 s.
const SAMPLES_BETWEEN_LOGS: u32 = 40;
