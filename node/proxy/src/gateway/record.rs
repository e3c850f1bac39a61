//! Records the outcome of a request in counters, logs and traces, once the response has ended.

use std::cell::{Cell, OnceCell, RefCell};
use std::fmt::Debug;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;

use graticule_gossip_core::RegionName;
use graticule_node_atomics::Moment;
use graticule_node_base::cache_outcome::{CacheOutcome, CacheResult};
use graticule_node_base::outcome::{Interruption, Outcome, Protocol};
use graticule_node_base::waf_outcome::WafOutcome;
use graticule_node_base::{Reason, RegionIndex, Revocation};
use graticule_node_http::headers::TraceContext;
use graticule_node_http::path;
use graticule_node_policy::gate::Denial;
use graticule_node_policy::policy::{AddressMask, ClientCountry, ConsumerName, Fleet, Gate, Region, Tenant};
use graticule_node_routing::budget::Permits;
use graticule_node_routing::decide::{self, Snapshot};
use graticule_node_routing::providers::ProviderRules;
use graticule_node_routing::review::same_tenant;
use graticule_node_routing::usual_waits::EndpointKey;
use graticule_node_runtime::boxed_in_place;
use graticule_node_usage_core::Amounts;
use http_body::Body;

use super::meter::{BackendBytes, CopiedBytes, MeteredRequest};
use super::recorder::RequestRecorder;
use super::slots::Slot;
use super::snapshots::ActivePolicy;
use super::terms::{Origin, Placement};
use crate::body::Traffic;
use crate::delivery::{Delivery, PolledFrame};
use crate::message::{Response, UpstreamRequest};
use crate::response_body::{BodyObserver, ResponseBody};
use crate::upstream::LastAttempt;

mod attempts;
mod call_log;
mod calls;
mod evidence;
mod export;
mod fetches;
mod logging;
mod pin;
mod purpose;
mod result;
mod span_details;
mod story;
mod summary;

pub(crate) use attempts::Attempts;
pub(crate) use call_log::CallLog;
pub(crate) use fetches::FetchRecords;
pub(crate) use summary::DecisionSummary;

/// The record of one request. It is written when this is dropped: with the response body, or earlier if
/// there is no response.
#[derive(derive_more::Debug)]
#[debug("RequestRecord {{ outcome: {outcome:?}, .. }}")]
pub(crate) struct RequestRecord {
    recorder: Rc<RequestRecorder>,
    /// Counts the request as in flight until the record is written.
    slot: Slot,
    /// Counts the request against the tenant's budgets until the record is written.
    pub(crate) permits: Permits,
    /// The authenticated consumer, if there is one.
    pub(crate) consumer: Option<ConsumerName>,
    /// The request's pin, once it is known. It narrows where the request is recorded, whatever the last decision was.
    pub(crate) pin: Option<Rc<str>>,
    /// The `Set-Cookie` that tells the client its pin. It is added after the cache.
    pub(crate) pin_cookie: Option<Rc<str>>,
    /// Whether the current attempt is not in the request's first region, because that is degraded.
    pub(crate) is_spilled: bool,
    /// The label of what is wrong with the request's credentials, if they are rejected.
    consumer_fault: Option<&'static str>,
    /// The outcome can change while an upload is sent.
    pub(crate) waf: OnceCell<Rc<RefCell<WafOutcome>>>,
    /// Set if the request's route has a description, or its content rule has labels.
    purpose: OnceCell<Box<purpose::PurposeRecord>>,
    protocol: Protocol,
    started_at: Moment,
    accepted: Option<Moment>,
    /// The last decision, and the part of the snapshot that it is based on.
    decision: Option<(Rc<ActivePolicy>, DecisionSummary)>,
    traffic: Option<Traffic>,
    /// Set once a backend has responded, if usage is recorded.
    usage: Option<MeteredRequest>,
    outcome: Outcome,
    delivery: Delivery,
    /// Whether the client has given up before the response began. It exists only for sampled requests.
    has_departed: OnceCell<Rc<Cell<bool>>>,
    /// Set once the request is admitted.
    endpoint: Option<(EndpointKey, http::Method)>,
    /// The last attempt to send the request to a backend.
    last_attempt: LastAttempt,
    pub(crate) story: story::Story,
    /// Known only if the request is logged or traced.
    head: Option<LoggedHead>,
    /// Whether the request gets a span; `None` until this is decided.
    has_span: Option<bool>,
    scope: Scope,
    /// Whether a serving node has the request in its call log.
    is_answered_by_peer: bool,
    /// Whether another node has counted the request as usage, for a response that the client does not get.
    pub(crate) is_already_counted: bool,
    evidence: evidence::Witnessed,
}

/// What a record is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    Everything,
    /// A serving node has counted the request as usage, but not the bytes of a stored response.
    CountedByPeer,
    /// A serving node has responded to a fetch of the cache, which it has not counted.
    InPlaceOfPeer,
    /// The request is not usage.
    Unbilled,
    /// It belongs to a fetch of the cache, and is never written.
    Nothing,
}

/// The part of a request that is logged and traced.
#[derive(Debug)]
pub(crate) struct LoggedHead {
    pub(crate) request: Rc<UpstreamRequest>,
    pub(crate) client: Option<IpAddr>,
    /// The region of the edge, if that is another node.
    pub(crate) edge: Option<Rc<RegionName>>,
    pub(crate) trace: Option<TraceContext>,
    /// The random ID of this node's span.
    pub(crate) span: u64,
    /// Set if this node calls models for it.
    pub(crate) calls: OnceCell<Rc<CallLog>>,
}

impl RequestRecord {
    /// Starts the record of a request that holds `slot`. The request's duration is measured from now.
    pub(crate) fn begin(recorder: &Rc<RequestRecorder>, protocol: Protocol, slot: Slot) -> Box<Self> {
        let outcome = Outcome {
            role: protocol.role(),
            status: None,
            grpc_status: None,
            interruption: None,
            reason: None,
            attempts: 0,
            bytes_up: 0,
            bytes_down: 0,
            complete: false,
            served_here: false,
            cache: None,
            head: None,
            total: std::time::Duration::ZERO,
        };
        let started_at = recorder.clock.now();
        let recorder = Rc::clone(recorder);
        boxed_in_place(|| Self {
            recorder,
            slot,
            permits: Permits::new(),
            consumer: None,
            pin: None,
            pin_cookie: None,
            is_spilled: false,
            consumer_fault: None,
            waf: OnceCell::new(),
            purpose: OnceCell::new(),
            protocol,
            started_at,
            accepted: None,
            decision: None,
            traffic: None,
            usage: None,
            outcome,
            delivery: Delivery::default(),
            has_departed: OnceCell::new(),
            endpoint: None,
            last_attempt: LastAttempt::default(),
            story: story::Story::default(),
            head: None,
            has_span: None,
            scope: Scope::Everything,
            is_answered_by_peer: false,
            is_already_counted: false,
            evidence: evidence::Witnessed::default(),
        })
    }

    /// Stores the head of the request, if it is logged or traced.
    pub(crate) fn describe(&mut self, head: impl FnOnce() -> LoggedHead) {
        if self.recorder.traces().is_some() || self.recorder.is_logging() || self.may_be_call() {
            self.head = Some(head());
        }
    }

    /// Returns the time since the request has arrived.
    pub(crate) fn age(&self) -> std::time::Duration {
        self.recorder.clock.now().since(self.started_at)
    }

    /// Returns the slots that the request holds until this is dropped.
    pub(crate) fn slot(&self) -> &Slot {
        &self.slot
    }

    /// Sets the counter of the bytes of the request body and of the response body.
    pub(crate) fn set_traffic(&mut self, traffic: Option<&Traffic>) {
        if let Some(traffic) = traffic {
            self.slot.set_upload(traffic.clone());
            self.traffic = Some(traffic.clone());
        }
    }

    /// Returns the cell that records the last attempt to send the request to a backend.
    pub(crate) fn last_attempt(&self) -> &LastAttempt {
        &self.last_attempt
    }

    /// Records a decision, and counts the attempt that follows from it.
    pub(crate) fn begin_attempt(&mut self, snapshot: &Snapshot, summary: DecisionSummary) {
        self.last_attempt.set(None);
        self.decision = Some((self.recorder.snapshots.active(snapshot), summary));
        if summary.region.is_some() {
            self.outcome.attempts = self.outcome.attempts.saturating_add(1);
        }
    }

    /// Subjects the request to later documents, on the terms of its last decision.
    #[inline]
    pub(crate) fn bind(&self, origin: Origin) {
        if let Some(placement) = self.placement() {
            self.slot.set_terms(placement, origin);
        }
    }

    #[inline]
    fn placement(&self) -> Option<Placement> {
        let (active, DecisionSummary { tenant, region, client, .. }) = self.decision.as_ref()?;
        let pin = self.pin.clone();
        Some(Placement {
            tenant: (*tenant)?,
            active: Rc::clone(active),
            serving: *region,
            country: *client,
            pin,
        })
    }

    /// Returns the tenant, and the mask for the client's address, if personal data may be recorded here.
    /// Both the policy of the decision and the current one must allow it.
    fn recorded(&self) -> Option<(&Tenant, AddressMask)> {
        let (active, summary) = self.decision.as_ref().filter(|(_, summary)| summary.record)?;
        let pin = self.pin.as_deref();
        let tenant =
            active.policy.tenant(summary.tenant?).filter(|tenant| tenant.pin_permits(pin, active.region))?;
        let newest = self.recorder.snapshots.newest();
        if Arc::ptr_eq(&newest.policy, &active.policy) {
            return Some((tenant, tenant.addresses));
        }
        let (_, current) = same_tenant(&newest, &tenant.id, &tenant.life).ok()?;
        let here = newest.here.region;
        if summary.is_portal && !current.portal_regions().contains(here) || !current.pin_permits(pin, here) {
            return None;
        }
        let path = path::read(self.head.as_ref()?.request.target.path()).ok()?;
        let addresses = decide::recorded(&newest, &tenant.id, &path, summary.client)?;
        Some((tenant, addresses.max(tenant.addresses)))
    }

    /// Records that the request is refused, or got no response.
    pub(crate) fn refused(&mut self, reason: Reason) {
        self.outcome.reason = Some(reason);
        self.outcome.status = Some(reason.row().status);
        self.delivery.end_with(reason.row().status);
        // A response that this node generates is complete.
        self.outcome.complete = true;
    }

    /// Records that validation has refused the request with a response of `status`.
    pub(crate) fn refused_as_invalid(&mut self, status: u16) {
        self.outcome.reason = Some(Reason::RequestInvalid);
        self.outcome.status = Some(status);
        self.delivery.end_with(status);
    }

    /// Returns the client's country according to the last decision.
    pub(crate) fn client_country(&self) -> ClientCountry {
        self.decision.as_ref().map_or(ClientCountry::NotAsked, |(_, summary)| summary.client)
    }

    /// Returns which providers may get the request's prompt, given its client and its pin.
    pub(crate) fn provider_rules<'p>(
        &self,
        fleet: &'p Fleet,
        tenant: &'p Tenant,
        path: &str,
    ) -> ProviderRules<'p> {
        ProviderRules::of(fleet, tenant, path, self.client_country()).with_pin(self.pin.as_deref())
    }

    pub(crate) fn refusal(&self) -> Option<Reason> {
        self.outcome.reason
    }

    pub(crate) fn exclude_from_usage(&mut self) {
        self.scope = Scope::Unbilled;
    }

    /// Records that the cache has the request, and has not forwarded it.
    pub(crate) fn enter_cache(&mut self) {
        if let Some((_, summary)) = &mut self.decision {
            summary.label = CACHE;
        }
    }

    /// Records what the cache has done. `region` has produced the response.
    pub(crate) fn cached(&mut self, outcome: CacheOutcome, region: Option<RegionIndex>) {
        self.outcome.cache = Some(outcome);
        self.witness_cache(outcome.result);
        if outcome.result.is_hit()
            && let Some((_, summary)) = &mut self.decision
        {
            summary.region = region;
            self.enter_cache();
        }
        if let Some(placement) = self.placement() {
            // A stored response is served here, whichever region has produced it.
            let is_stored = outcome.result.is_hit() || outcome.result == CacheResult::Revalidated;
            let serving = if is_stored { Some(placement.active.region) } else { placement.serving };
            self.slot.set_placement(Placement { serving, ..placement });
        }
    }

    /// Returns the record for a fetch that the cache makes for this request.
    pub(crate) fn for_fetch(&self) -> Box<Self> {
        let mut fetch = Self::begin(&self.recorder, self.protocol, self.slot.for_task());
        fetch.scope = Scope::Nothing;
        fetch.decision.clone_from(&self.decision);
        fetch.pin.clone_from(&self.pin);
        fetch.outcome.attempts = self.outcome.attempts;
        fetch.delivery.overdue_after = self.delivery.overdue_after;
        fetch
    }

    /// Returns whether this was made by [`for_fetch`](Self::for_fetch).
    pub(crate) fn is_for_fetch(&self) -> bool {
        self.scope == Scope::Nothing
    }

    /// Counts the request as usage here, because the serving node of the [adopted](Self::adopt) fetch was told not to.
    pub(crate) fn count_in_place_of_peer(&mut self) {
        self.is_answered_by_peer = false;
        if self.scope == Scope::CountedByPeer {
            self.scope = Scope::InPlaceOfPeer;
        }
    }

    pub(crate) fn is_counted_in_place_of_peer(&self) -> bool {
        self.scope == Scope::InPlaceOfPeer
    }

    /// Records why a request is not authorized, and returns the reason for its refusal.
    pub(crate) fn denied(&mut self, gate: &Gate, denial: &Denial) -> Reason {
        self.consumer = denial.consumer().map(|at| gate.consumers.all()[at].name.clone());
        self.consumer_fault = denial.fault();
        denial.reason()
    }

    /// Records the start of the response. The record is written when the response body has ended.
    pub(crate) fn attach_to(mut self: Box<Self>, response: &mut Response<ResponseBody>) {
        self.accepted = response.body().accepted();
        self.begin_response(response.status());
        if self.outcome.reason.is_none() {
            self.delivery.begin(response);
        }
        response.body_mut().watch(self);
    }

    /// Records the start of a response whose bytes the caller reports.
    #[inline]
    pub(crate) fn begin_response(&mut self, status: http::StatusCode) {
        self.outcome.head = Some(self.recorder.clock.now().since(self.started_at));
        // A refusal in the format of gRPC has status 200, so the status of the reason is kept.
        if self.outcome.reason.is_none() {
            self.outcome.status = Some(status.as_u16());
        }
        if status == http::StatusCode::SWITCHING_PROTOCOLS {
            self.delivery.end_with(status.as_u16());
        }
        self.slot.start_response();
        if self.recorder.meter.records_usage() && self.usage.is_none() {
            self.usage = self.begin_usage();
        }
    }

    /// Counts the bytes of a body that is about to be compressed as usage.
    pub(crate) fn meter_uncompressed(&mut self, body: &mut ResponseBody) {
        if let Some(counter) = self.begin_usage_of_changed_body() {
            body.watch(Box::new(counter));
        }
    }

    /// Counts `content_bytes` as usage, while the compressed copy in `body` is sent in their place.
    pub(crate) fn meter_precompressed(&mut self, body: &mut ResponseBody, content_bytes: Option<u64>) {
        if let Some((content_bytes, copy_bytes)) = content_bytes.zip(body.size_hint().exact())
            && let Some(counter) = self.begin_usage_of_changed_body()
        {
            body.watch(Box::new(CopiedBytes { counter, content_bytes, copy_bytes }));
            // The record itself is the next observer.
            body.wrap(std::convert::identity);
        }
    }

    /// Counts the bytes of a body that a page has replaced as usage, as a serving node does.
    pub(crate) fn meter_replaced(&mut self, body: ResponseBody) {
        if let Some(counter) = self.begin_usage_of_changed_body() {
            counter.count(body.discard());
        }
    }

    /// Returns `None` if the request is no usage, or if the backend's body has been replaced before.
    fn begin_usage_of_changed_body(&mut self) -> Option<BackendBytes> {
        if !self.recorder.meter.records_usage() || self.usage.is_some() {
            return None;
        }
        self.usage = self.begin_usage();
        self.usage.as_mut().map(MeteredRequest::backend_bytes)
    }

    /// Counts the request as usage if the response comes from this node's cache, or from a backend that it has called.
    /// So the two ends of a tunnel do not both count it, and it is recorded where it may be served.
    fn begin_usage(&self) -> Option<MeteredRequest> {
        let result = self.outcome.cache.map(|cache| cache.result);
        let is_hit = result.is_some_and(CacheResult::is_hit);
        let is_from_here = is_hit
            || result == Some(CacheResult::Revalidated)
            || self.last_attempt.get().is_some()
            || self.scope == Scope::InPlaceOfPeer;
        let tenant = self.tenant().filter(|_| is_from_here && self.outcome.reason.is_none())?;
        let requests = match self.scope {
            Scope::Everything | Scope::InPlaceOfPeer => u64::from(!self.is_already_counted),
            Scope::CountedByPeer => 0,
            Scope::Unbilled | Scope::Nothing => return None,
        };
        let first = Amounts { requests, cache_hits: is_hit.into(), ..Amounts::default() };
        // A request that finishes in a region which is no longer permitted is only counted.
        let is_forbidden = self.slot.objection() == Some(Revocation::Residency)
            || self
                .decision
                .as_ref()
                .is_some_and(|(active, _)| !tenant.pin_permits(self.pin.as_deref(), active.region));
        let consumer = if is_forbidden { None } else { self.consumer.as_ref() };
        Some(self.recorder.meter.begin(tenant, consumer, first, self.traffic.as_ref()))
    }

    /// Counts the request for its consumer, whose name is personal data.
    fn count_consumer(&self, outcome: &Outcome) {
        if let Some(consumer) = &self.consumer
            && let Some(tenant) = self.tenant()
        {
            self.recorder.meter.count_finished(tenant, self.recorded().map(|_| consumer), outcome);
        }
    }

    fn tenant(&self) -> Option<&Tenant> {
        let (active, summary) = self.decision.as_ref()?;
        active.policy.tenant(summary.tenant?).map(Arc::as_ref)
    }

    /// Returns the region that the request was last sent to.
    fn region(&self) -> Option<&Region> {
        let (active, summary) = self.decision.as_ref()?;
        active.policy.fleet.region(summary.region?)
    }

    /// Returns the outcome of a request that has ended at `now`.
    fn final_outcome(&self, now: Moment) -> Outcome {
        let bytes_up = self.traffic.as_ref().map_or(0, Traffic::up);
        let served_here = self.outcome.reason.is_none()
            && !self.outcome.cache.is_some_and(|cache| cache.result.is_hit())
            && self.decision.as_ref().is_some_and(|(active, summary)| summary.region == Some(active.region));
        let total = now.since(self.started_at);
        let interruption = self.interruption(total);
        let grpc_status = self.delivery.grpc_status;
        Outcome { bytes_up, served_here, total, grpc_status, interruption, ..self.outcome }
    }

    fn count(&self, outcome: &Outcome) {
        // Indexes of tenants are valid only in the policy of the decision.
        match &self.decision {
            // The errors and latency of a portal say nothing about the tenant's backends, and must not halt a rollout.
            Some((active, summary)) => {
                self.recorder.count(active, summary.tenant.filter(|_| !summary.is_portal), outcome);
            }
            None => self.recorder.count(
                &self.recorder.snapshots.active(&self.recorder.snapshots.newest()),
                None,
                outcome,
            ),
        }
        if let Some(usage) = &self.usage {
            self.recorder.meter.end(usage);
        }
        self.count_consumer(outcome);
    }
}

impl BodyObserver for RequestRecord {
    fn polled(&mut self, cx: &Context<'_>) {
        // A region that is no longer permitted records no further bytes.
        if self.slot.record_response_poll(cx) == Some(Revocation::Residency)
            && let Some(usage) = self.usage.take()
        {
            self.recorder.meter.end(&usage);
        }
    }

    fn passed(&mut self, bytes: usize) {
        self.outcome.bytes_down += bytes as u64;
        if let Some(traffic) = &self.traffic {
            traffic.count_down(bytes);
        }
        if let Some(usage) = &self.usage {
            usage.count_down(bytes);
        }
        self.slot.record_response_bytes(bytes);
    }

    fn yielded(&mut self, polled: &PolledFrame) {
        self.delivery.observe(polled);
    }

    fn departed(&mut self) {
        if let Some(has_departed) = self.has_departed.get() {
            has_departed.set(true);
        }
        if !self.outcome.result().is_failure() {
            self.outcome.interruption = Some(self.delivery.departure_after(self.outcome.latency()));
        }
    }

    fn ended(&mut self) {
        self.outcome.complete = true;
        self.delivery.complete();
    }
}

impl Drop for RequestRecord {
    fn drop(&mut self) {
        if self.scope == Scope::Nothing {
            return;
        }
        let evicted = || self.slot.is_evicted().then_some(Reason::Overloaded);
        if self.outcome.reason.is_none()
            && let Some(reason) =
                self.slot.final_revocation(self.outcome.complete).map(Revocation::reason).or_else(evicted)
        {
            self.outcome.reason = Some(reason);
            self.outcome.complete = false;
            if !self.outcome.result().is_failure() {
                self.outcome.interruption = Some(Interruption::Cancelled);
            }
        }
        if self.purpose.get().is_some() {
            self.count_purpose();
        }
        let now = self.recorder.clock.now();
        let outcome = self.final_outcome(now);
        self.note_failure(&outcome);
        self.count(&outcome);
        self.learn_wait(&outcome, now);
        self.witness_outcome();
        if let Some(calls) = self.recorder.calls() {
            self.hand_over_call(calls, &outcome, now);
        }
        self.log(&outcome);
        self.trace(outcome);
        self.keep(&outcome, now);
    }
}

/// The decision of a request that the cache has.
const CACHE: &str = "cache";
