//! One worker's request slots: tracks which requests hold them, and evicts stalled requests when slots
//! are short.
//!
//! [`graticule_node_routing::slots`] decides which request to evict. This module samples the progress of
//! all requests and ends those that are evicted.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;

use graticule_node_base::client_key::ClientKey;
use graticule_node_base::shared::{Breaker, InFlightGuard};
use graticule_node_link::node_state::NodeState;
use graticule_node_policy::policy::TenantIndex;
use graticule_node_routing::slots::{
    Crowding, HolderKey, RequestId, Requests, Resource, SAMPLE_INTERVAL, WorkerSlotHolders,
};
use graticule_node_runtime::task;

use crate::body::Traffic;

mod eviction;
mod flow;
mod queue;

pub(super) use eviction::Eviction;
use flow::Flow;

/// The request slots of one worker.
pub(super) struct Slots {
    shared: Arc<NodeState>,
    holders: WorkerSlotHolders,
    requests: RefCell<Requests<Flow>>,
    /// Whether the task that samples the requests is running.
    is_monitoring: Cell<bool>,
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
pub(super) struct Slot {
    slots: Rc<Slots>,
    id: RequestId,
    client: ClientKey,
    _guard: InFlightGuard,
}

impl fmt::Debug for Slots {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Slots").field("waiting", &self.waiting).finish_non_exhaustive()
    }
}

impl Slots {
    /// Creates the slots of one worker.
    pub(super) fn new(shared: Arc<NodeState>, worker: usize) -> Rc<Self> {
        let holders = shared.capacity.slots.holders.worker(worker);
        let requests = RefCell::new(Requests::new(holders.clone()));
        Rc::new(Self {
            shared,
            holders,
            requests,
            is_monitoring: Cell::default(),
            waiting: Breaker::new(),
            unlogged_evictions: Cell::default(),
            blocked_by_clients: Cell::default(),
            crowding: Cell::default(),
        })
    }

    /// Takes one of the worker's slots for a request of `client`. `guard` counts the request as in
    /// flight.
    pub(super) fn take(self: &Rc<Self>, client: ClientKey, guard: InFlightGuard) -> Slot {
        let id = self.requests.borrow_mut().enter(client, Flow::default());
        if !self.is_monitoring.replace(true) {
            task::spawn_detached("slots", Rc::clone(self).monitor());
        }
        Slot { slots: Rc::clone(self), id, client, _guard: guard }
    }

    /// Samples the progress of all requests while there are any, and evicts stalled ones whose pool
    /// slots any worker needs.
    async fn monitor(self: Rc<Self>) {
        let mut samples_until_log = 0;
        while !self.requests.borrow().is_empty() {
            tokio::time::sleep(SAMPLE_INTERVAL).await;
            self.requests.borrow_mut().sample(Flow::sample);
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
    pub(super) fn client(&self) -> ClientKey {
        self.client
    }

    pub(super) fn set_tenant(&self, tenant: TenantIndex) {
        self.slots.requests.borrow_mut().set_tenant(self.id, tenant);
    }

    /// Returns whether the request may keep one of the worker's last slots: if it is not part of a flood, or
    /// in place of a stalled request.
    pub(super) fn may_use_reserve(&self, tenant: TenantIndex) -> bool {
        let crowding = self.slots.crowding.get().unwrap_or_else(|| self.slots.requests.borrow().crowding());
        self.slots.crowding.set(Some(crowding));
        !crowding.includes(tenant, self.client) || self.slots.evict(Resource::Worker, self.client)
    }

    /// Sets the counter of the bytes that are read of the request's body.
    pub(super) fn set_upload(&self, upload: Traffic) {
        self.slots.update(self.id, |flow| flow.set_upload(upload));
    }

    /// Records that the request has a response, which has not been polled yet.
    pub(super) fn start_response(&self) {
        self.slots.update(self.id, Flow::start_response);
    }

    /// Records that the response body is polled for more data.
    pub(super) fn record_response_poll(&self, cx: &Context<'_>) {
        self.slots.update(self.id, |flow| {
            flow.set_task(cx.waker());
            flow.record_response_poll();
        });
    }

    /// Records that bytes of the response body were passed on.
    pub(super) fn record_response_bytes(&self, bytes: usize) {
        self.slots.update(self.id, |flow| flow.record_response_bytes(bytes));
    }

    /// Returns whether the request was evicted.
    pub(super) fn is_evicted(&self) -> bool {
        self.slots.requests.borrow().is_evicted(self.id)
    }

    /// Returns what cancels the work on the response if the request is evicted.
    pub(super) fn eviction(&self) -> Eviction {
        Eviction::new(Rc::clone(&self.slots), self.id)
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let gone = self.slots.requests.borrow_mut().leave(self.id);
        // Dropped after the borrow has ended, because it holds a waker whose task may hold other slots.
        drop(gone);
    }
}

/// The number of samples between two log lines about evictions: 10 s.
const SAMPLES_BETWEEN_LOGS: u32 = 40;
