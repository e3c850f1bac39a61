//! Records the outcome of a request in counters, logs and traces, once the response has ended.

use std::fmt::Debug;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;

use graticule_node_base::outcome::{Outcome, Protocol};
use graticule_node_base::{Moment, Reason};
use graticule_node_http::headers::TraceContext;
use graticule_node_http::path;
use graticule_node_policy::policy::{AddressMask, ConsumerName, Region, Tenant};
use graticule_node_routing::budget::Permits;
use graticule_node_routing::decide::{self, Snapshot};
use graticule_node_runtime::boxed_in_place;

use super::meter::{BackendBytes, MeteredRequest};
use super::slots::Slot;
use super::{ActivePolicy, Gateway, Recorders};
use crate::body::Traffic;
use crate::message::{Response, UpstreamRequest};
use crate::response_body::{BodyObserver, ResponseBody};
use crate::upstream::LastAttempt;

mod log;
mod span;
mod summary;

pub(super) use log::record_early_refusal;
pub(super) use summary::DecisionSummary;

/// The record of one request. It is written when this is dropped: with the response body, or earlier if
/// there is no response.
pub(super) struct RequestRecord {
    gateway: Rc<Gateway>,
    /// Counts the request as in flight until the record is written.
    slot: Slot,
    /// The same for the tenant's budgets.
    pub(super) permits: Permits,
    /// The authenticated consumer, if there is one.
    pub(super) consumer: Option<ConsumerName>,
    /// The label of what is wrong with the request's credentials, if they are rejected.
    pub(super) consumer_fault: Option<&'static str>,
    protocol: Protocol,
    begun: Moment,
    accepted: Option<Moment>,
    /// Known only if the request is logged or traced.
    first_byte: Option<Moment>,
    /// The last decision, and the part of the snapshot that it is based on.
    decided: Option<(Rc<ActivePolicy>, DecisionSummary)>,
    traffic: Option<Traffic>,
    /// Set once a backend has responded, if usage is recorded.
    usage: Option<MeteredRequest>,
    outcome: Outcome,
    /// The last attempt to send the request to a backend.
    last_attempt: LastAttempt,
    /// Known only if the request is logged, traced or watched.
    head: Option<LoggedHead>,
    /// Whether the request gets a span; `None` until this is decided.
    spans: Option<bool>,
}

/// The part of a request that is logged and traced.
#[derive(Debug)]
pub(super) struct LoggedHead {
    pub(super) request: Rc<UpstreamRequest>,
    pub(super) client: Option<IpAddr>,
    /// The trace context of the request.
    pub(super) trace: Option<TraceContext>,
    /// The random ID of this node's span.
    pub(super) span: u64,
}

impl RequestRecord {
    /// Starts the record of a request that holds `slot`. The request's duration is measured from now.
    pub(super) fn begin(gateway: &Rc<Gateway>, protocol: Protocol, slot: Slot) -> Box<Self> {
        let outcome = Outcome {
            role: protocol.role(),
            status: None,
            reason: None,
            attempts: 0,
            bytes_up: 0,
            bytes_down: 0,
            complete: false,
            served_here: false,
            total: std::time::Duration::ZERO,
        };
        let begun = gateway.world.clock.now();
        let decided = None;
        let traffic = None;
        let head = None;
        let gateway = Rc::clone(gateway);
        boxed_in_place(|| Self {
            gateway,
            slot,
            permits: Permits::new(),
            consumer: None,
            consumer_fault: None,
            protocol,
            begun,
            accepted: None,
            first_byte: None,
            decided,
            traffic,
            usage: None,
            outcome,
            last_attempt: LastAttempt::default(),
            head,
            spans: None,
        })
    }

    /// Stores the head of the request, if it is logged, traced or watched.
    pub(super) fn describe(&mut self, head: impl FnOnce() -> LoggedHead) {
        let Recorders { access_log, traces } = &self.gateway.recorders;
        if access_log.is_some()
            || traces.is_some()
            || self.gateway.shared.request_tails.is_watched(self.begun)
        {
            self.head = Some(head());
        }
    }

    /// Returns the slots that the request holds until this is dropped.
    pub(super) fn slot(&self) -> &Slot {
        &self.slot
    }

    /// Sets the counter of the bytes of the request body and of the response body.
    pub(super) fn set_traffic(&mut self, traffic: Option<&Traffic>) {
        if let Some(traffic) = traffic {
            self.slot.set_upload(traffic.clone());
            self.traffic = Some(traffic.clone());
        }
    }

    /// Returns the cell that records the last attempt to send the request to a backend.
    pub(super) fn last_attempt(&self) -> &LastAttempt {
        &self.last_attempt
    }

    /// Records a decision, and counts the attempt that follows from it.
    pub(super) fn begin_attempt(&mut self, snapshot: &Snapshot, verdict: DecisionSummary) {
        self.last_attempt.set(None);
        self.decided = Some((self.gateway.active(snapshot), verdict));
        if verdict.region.is_some() {
            self.outcome.attempts = self.outcome.attempts.saturating_add(1);
        }
    }

    /// Returns the tenant, and the mask for the client's address, if personal data may be recorded here.
    /// Both the policy of the decision and the current one must allow it.
    fn recorded(&self) -> Option<(&Tenant, AddressMask)> {
        let (active, verdict) = self.decided.as_ref().filter(|(_, verdict)| verdict.record)?;
        let owner = active.policy.tenant(verdict.tenant?)?;
        let now = self.gateway.snapshot();
        if Arc::ptr_eq(&now.policy, &active.policy) {
            return Some((owner, owner.addresses));
        }
        let path = path::read(self.head.as_ref()?.request.target.path()).ok()?;
        let addresses = decide::recorded(&now, &owner.id, &path, verdict.client)?;
        Some((owner, addresses.max(owner.addresses)))
    }

    /// Records that the request is refused, or got no response.
    pub(super) fn refused(&mut self, reason: Reason) {
        self.outcome.reason = Some(reason);
        self.outcome.status = Some(reason.row().status);
        // A response that this node generates is complete.
        self.outcome.complete = true;
    }

    /// Records the start of the response. The record is written when the response body has ended.
    pub(super) fn answers(mut self: Box<Self>, response: &mut Response<ResponseBody>) {
        self.first_byte = self.head.as_ref().map(|_| self.gateway.world.clock.now());
        // A refusal in the format of gRPC has status 200, so the status of the reason is kept.
        if self.outcome.reason.is_none() {
            self.outcome.status = Some(response.status().as_u16());
        }
        self.accepted = response.body().accepted();
        self.slot.start_response();
        if self.gateway.meter.records_usage() && self.usage.is_none() {
            self.usage = self.begin_usage();
        }
        response.body_mut().watch(self);
    }

    /// Counts the bytes of a body that is about to be compressed as usage, as a serving node does.
    pub(super) fn meter_uncompressed(&mut self, body: &mut ResponseBody) {
        if let Some(counter) = self.begin_usage_of_changed_body() {
            body.watch(Box::new(counter));
        }
    }

    /// Counts the bytes of a body that a page has replaced as usage, as a serving node does.
    pub(super) fn meter_replaced(&mut self, body: ResponseBody) {
        if let Some(counter) = self.begin_usage_of_changed_body() {
            counter.count(body.discard());
        }
    }

    /// Returns `None` if the request is no usage, or if the backend's body has been replaced before.
    fn begin_usage_of_changed_body(&mut self) -> Option<BackendBytes> {
        if !self.gateway.meter.records_usage() || self.usage.is_some() {
            return None;
        }
        self.usage = self.begin_usage();
        self.usage.as_mut().map(MeteredRequest::backend_bytes)
    }

    /// Counts the request as usage if the response comes from a backend that this node has sent it to. So
    /// the two ends of a tunnel do not both count it, and it is recorded where it may be served.
    fn begin_usage(&self) -> Option<MeteredRequest> {
        let is_from_backend = self.outcome.reason.is_none() && self.last_attempt.get().is_some();
        let tenant = self.tenant().filter(|_| is_from_backend)?;
        Some(self.gateway.meter.begin(&tenant.id, self.consumer.as_ref(), self.traffic.as_ref()))
    }

    /// Counts the request for its consumer, whose name is personal data.
    fn count_consumer(&self, outcome: &Outcome) {
        if let Some(consumer) = &self.consumer
            && let Some(tenant) = self.tenant()
        {
            self.gateway.meter.count_finished(&tenant.id, self.recorded().map(|_| consumer), outcome);
        }
    }

    fn tenant(&self) -> Option<&Tenant> {
        let (active, verdict) = self.decided.as_ref()?;
        active.policy.tenant(verdict.tenant?).map(Arc::as_ref)
    }

    /// Returns the region that the request was last sent to.
    fn region(&self) -> Option<&Region> {
        let (active, verdict) = self.decided.as_ref()?;
        active.policy.fleet.region(verdict.region?)
    }

    /// Returns the outcome of a request that has ended at `now`.
    fn final_outcome(&self, now: Moment) -> Outcome {
        let bytes_up = self.traffic.as_ref().map_or(0, Traffic::up);
        let served_here = self.outcome.reason.is_none()
            && self.decided.as_ref().is_some_and(|(active, verdict)| verdict.region == Some(active.region));
        Outcome { bytes_up, served_here, total: now.since(self.begun), ..self.outcome }
    }

    fn count(&self, outcome: &Outcome) {
        // Indexes of tenants are valid only in the policy of the decision.
        match &self.decided {
            Some((active, verdict)) => self.gateway.count(active, verdict.tenant, outcome),
            None => self.gateway.count(&self.gateway.active(&self.gateway.snapshot()), None, outcome),
        }
        if let Some(usage) = &self.usage {
            self.gateway.meter.end(usage);
        }
        self.count_consumer(outcome);
    }
}

impl BodyObserver for RequestRecord {
    fn asked(&mut self, cx: &Context<'_>) {
        self.slot.record_response_poll(cx);
    }

    fn passed(&mut self, bytes: usize) {
        self.outcome.bytes_down += bytes as u64;
        self.traffic.iter().for_each(|traffic| traffic.count_down(bytes));
        if let Some(usage) = &self.usage {
            usage.count_down(bytes);
        }
        self.slot.record_response_bytes(bytes);
    }

    fn ended(&mut self) {
        self.outcome.complete = true;
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        if self.outcome.reason.is_none() && self.slot.is_evicted() {
            (self.outcome.reason, self.outcome.complete) = (Some(Reason::Overloaded), false);
        }
        let now = self.gateway.world.clock.now();
        let outcome = self.final_outcome(now);
        self.count(&outcome);
        self.log(&outcome, now);
        self.trace(outcome);
    }
}

impl Debug for RequestRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RequestRecord").field("outcome", &self.outcome).finish_non_exhaustive()
    }
}
