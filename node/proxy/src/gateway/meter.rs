//! Counts one worker's requests and bytes by tenant and consumer, and hands the counts over in batches.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::outcome::{Class, Outcome};
use graticule_node_policy::policy::{ConsumerName, Labels, Life, Tenant, TenantId};
use graticule_node_runtime::world::Clock;
use graticule_node_state::{NodeState, UsageQueue};
use graticule_node_telemetry_core::metrics::{ConsumerRequests, RuleRequests};
use graticule_node_usage_core::{Amounts, ModelAmounts, UsageKey};
use tokio::sync::Notify;

use super::api_record::ApiRecord;
use crate::body::Traffic;
use crate::response_body::BodyObserver;

mod counters;
mod operations;
mod uploads;

use counters::Counters;
use operations::OperationCounters;
use uploads::MeteredUploads;

/// The counts of one worker that the rest of the node does not have yet.
#[derive(Debug)]
pub struct Meter {
    shared: Arc<NodeState>,
    clock: Arc<dyn Clock>,
    /// `None` if usage is not recorded.
    queue: Option<Arc<UsageQueue>>,
    finished: RefCell<Counters<ConsumerRequests>>,
    operations: RefCell<OperationCounters>,
    /// Has at most one entry for each request between two flushes.
    rules: RefCell<BTreeMap<RuleKey, RuleRequests>>,
    usage: RefCell<Counters<Amounts>>,
    /// The tokens since the last flush. Only documents name providers and models, which limits the keys.
    models: RefCell<BTreeMap<UsageKey, Amounts>>,
    uploads: RefCell<MeteredUploads>,
    /// Whether [`Meter::run`] waits for `used`. A meter without counts sets no timer.
    is_idle: Cell<bool>,
    used: Notify,
}

type RuleKey = (TenantId, Life, Option<Arc<Labels>>);

/// The usage of one request whose response has begun. Its bytes count while they pass, so that a crash
/// does not lose those of a long stream.
#[derive(Debug)]
pub(super) struct MeteredRequest {
    amounts: Rc<Cell<Amounts>>,
    /// The position in [`MeteredUploads`], if the request has a body.
    upload: Option<u32>,
    /// Set if the client gets another body than the backend's. [`BackendBytes`] counts as long as this exists.
    body_change: Option<Rc<()>>,
}

/// Counts the bytes of a backend's body that does not reach the client as it is.
#[derive(Debug)]
pub(super) struct BackendBytes {
    amounts: Rc<Cell<Amounts>>,
    body_change: Weak<()>,
}

/// Counts the bytes of a backend's body in proportion to those of its compressed copy.
#[derive(Debug)]
pub(super) struct CopiedBytes {
    pub(super) counter: BackendBytes,
    /// What has yet to be counted.
    pub(super) content_bytes: u64,
    /// What has yet to pass.
    pub(super) copy_bytes: u64,
}

impl Meter {
    pub(super) fn new(shared: Arc<NodeState>, clock: Arc<dyn Clock>) -> Self {
        Self {
            queue: shared.accounting.usage.get().cloned(),
            shared,
            clock,
            finished: RefCell::default(),
            operations: RefCell::default(),
            rules: RefCell::default(),
            usage: RefCell::default(),
            models: RefCell::default(),
            uploads: RefCell::default(),
            is_idle: Cell::new(true),
            used: Notify::new(),
        }
    }

    pub(crate) fn records_usage(&self) -> bool {
        self.queue.is_some()
    }

    /// Counts `first` for a request whose response begins. `traffic` has the bytes of its body.
    pub(super) fn begin(
        &self,
        tenant: &Tenant,
        consumer: Option<&ConsumerName>,
        first: Amounts,
        traffic: Option<&Traffic>,
    ) -> MeteredRequest {
        let amounts = self.usage.borrow_mut().of(tenant, consumer);
        add(&amounts, first);
        let upload = traffic.map(|traffic| self.uploads.borrow_mut().insert(traffic, &amounts));
        self.wake();
        MeteredRequest { amounts, upload, body_change: None }
    }

    /// Counts what a provider has used for a request. Call this only if usage is recorded.
    pub(crate) fn count_model(&self, key: UsageKey, amounts: ModelAmounts) {
        self.models.borrow_mut().entry(key).or_default().model += amounts;
        self.wake();
    }

    /// Counts the last bytes of a request.
    pub(super) fn end(&self, request: &MeteredRequest) {
        if let Some(position) = request.upload {
            self.uploads.borrow_mut().remove(position);
        }
    }

    /// Counts a finished request of a consumer for the metrics. `consumer` is `None` if its name must not
    /// be recorded here.
    pub(super) fn count_finished(&self, tenant: &Tenant, consumer: Option<&ConsumerName>, outcome: &Outcome) {
        let counter = self.finished.borrow_mut().of(tenant, consumer);
        let mut requests = counter.get();
        requests.count(outcome.role, Class::of(outcome.status));
        counter.set(requests);
        self.wake();
    }

    /// Counts a finished request to an API for the metrics. `is_named` says whether its operation may be recorded here.
    pub(super) fn count_operation(
        &self,
        tenant: &Tenant,
        call: &ApiRecord,
        is_named: bool,
        outcome: &Outcome,
    ) {
        let validation = call.validation.borrow().as_ref().map(|validation| validation.result);
        let class = Class::of(outcome.status);
        self.operations.borrow_mut().of(tenant, call, is_named).count(outcome.role, class, validation);
        self.wake();
    }

    /// Counts a finished request of a content rule for the metrics. `labels` is `None` if they must not be recorded here.
    pub(super) fn count_rule(&self, tenant: &Tenant, labels: Option<&Arc<Labels>>, outcome: &Outcome) {
        let key = (tenant.id.clone(), tenant.life.clone(), labels.cloned());
        self.rules.borrow_mut().entry(key).or_default().count(outcome);
        self.wake();
    }

    /// Hands the counts over periodically, while there are any.
    pub async fn run(self: Rc<Self>) {
        loop {
            while self.is_idle.get() {
                self.used.notified().await;
            }
            tokio::time::sleep(FLUSH_INTERVAL).await;
            self.flush();
            self.is_idle.set(self.finished.borrow().is_empty() && self.usage.borrow().is_empty());
        }
    }

    /// Hands all counts over, including those of requests in flight.
    pub fn flush(&self) {
        let finished = self.finished.borrow_mut().take();
        if !finished.is_empty() {
            let mut series = self.shared.accounting.consumers();
            let now = self.clock.now();
            for (key, requests) in finished {
                series.add(key.tenant, key.life, key.consumer, &requests, now);
            }
        }
        let operations = self.operations.take();
        if !operations.is_empty() {
            operations.add_to(&mut self.shared.accounting.operations(), self.clock.now());
        }
        for ((tenant, life, labels), requests) in self.rules.take() {
            self.shared.accounting.rules().add(tenant, life, labels, &requests, self.clock.now());
        }
        if let Some(queue) = &self.queue {
            self.uploads.borrow_mut().count();
            queue.add(self.usage.borrow_mut().take().into_iter().chain(self.models.take()));
        }
    }

    fn wake(&self) {
        if self.is_idle.replace(false) {
            self.used.notify_one();
        }
    }
}

impl MeteredRequest {
    /// Counts bytes of the response body, if it is the backend's.
    pub(super) fn count_down(&self, bytes: usize) {
        if self.body_change.is_none() {
            add(&self.amounts, Amounts { bytes_down: bytes as u64, ..Amounts::default() });
        }
    }

    /// Returns the counter that takes the place of [`count_down`](Self::count_down).
    pub(super) fn backend_bytes(&mut self) -> BackendBytes {
        let body_change = Rc::downgrade(self.body_change.get_or_insert_default());
        BackendBytes { amounts: Rc::clone(&self.amounts), body_change }
    }
}

impl BackendBytes {
    pub(super) fn count(&self, bytes: u64) {
        if self.body_change.strong_count() > 0 {
            add(&self.amounts, Amounts { bytes_down: bytes, ..Amounts::default() });
        }
    }
}

impl BodyObserver for BackendBytes {
    fn passed(&mut self, bytes: usize) {
        self.count(bytes as u64);
    }
}

impl BodyObserver for CopiedBytes {
    fn passed(&mut self, bytes: usize) {
        let passed = self.copy_bytes.min(bytes as u64);
        let share = (self.content_bytes * passed).checked_div(self.copy_bytes).unwrap_or(0);
        self.counter.count(share);
        self.content_bytes -= share;
        self.copy_bytes -= passed;
    }
}

fn add(counter: &Cell<Amounts>, more: Amounts) {
    let mut amounts = counter.get();
    amounts += more;
    counter.set(amounts);
}

/// The maximum time for which a worker keeps a count to itself.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);
