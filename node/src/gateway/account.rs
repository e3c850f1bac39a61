//! Records the outcome of a request in counters, logs and traces, once the response has ended.

use std::fmt::Debug;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Context;
use std::time::UNIX_EPOCH;

use graticule_node_core::access_log::{Entry, LastBackend, PersonalData};
use graticule_node_core::budget::Permits;
use graticule_node_core::decide::{self, ClientCountry, ExplainedDecision};
use graticule_node_core::headers::{TraceContext, TraceId, X_REQUEST_ID, without_port};
use graticule_node_core::outcome::{Outcome, Protocol, Role};
use graticule_node_core::policy::{AddressMask, ConsumerName, PoolName, Tenant, TenantIndex};
use graticule_node_core::{Moment, Reason, RegionIndex, Snapshot, path};

use super::meter::MeteredRequest;
use super::slots::Slot;
use super::{ActivePolicy, Gateway, Recorders};
use crate::body::Traffic;
use crate::message::{Response, UpstreamRequest};
use crate::node_state::{Span, parent_span};
use crate::response_body::{BodyObserver, ResponseBody};
use crate::upstream::{BackendAttempt, LastAttempt};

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

/// A summary of the last routing decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct DecisionSummary {
    pub(super) label: &'static str,
    pub(super) tenant: Option<TenantIndex>,
    /// The region that the request is sent to, unless it is refused.
    pub(super) region: Option<RegionIndex>,
    /// Whether this node may record personal data.
    pub(super) record: bool,
    /// The client's country, if rules depend on it.
    pub(super) client: ClientCountry,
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

impl DecisionSummary {
    /// Summarizes `decided` for a node in region `here`.
    pub(super) fn of(decided: &ExplainedDecision, here: RegionIndex) -> Self {
        use graticule_node_core::decide::Decision;
        let region = match decided.decision {
            Decision::Local { .. } => Some(here),
            Decision::Relay { region, .. } => Some(region),
            Decision::Redirect { .. } | Decision::Respond { .. } | Decision::Refuse(_) => None,
        };
        let rationale = &decided.rationale;
        let (tenant, record) = (rationale.tenant, rationale.record_here);
        Self { label: decided.decision.label(), tenant, region, record, client: rationale.client }
    }

    /// Returns the summary for a request that is refused before it is sent anywhere.
    pub(super) fn refused(self) -> Self {
        Self { label: REFUSED, region: None, ..self }
    }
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
        let (decided, traffic, head) = (None, None, None);
        let gateway = Rc::clone(gateway);
        Box::new(Self {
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

    /// Returns the ID of this node's span, if it records one. Backends and peers receive it as the
    /// parent span.
    pub(super) fn span(&mut self) -> Option<u64> {
        let span = self.traced().map(|(head, ..)| head.span.max(1))?;
        let traces = self.gateway.recorders.traces.as_ref()?;
        self.spans.get_or_insert_with(|| traces.admits(self.begun)).then_some(span)
    }

    /// Returns the data of a span, if the request is traced and the tenant's rules allow recording it
    /// here.
    fn traced(&self) -> Option<(&LoggedHead, TraceContext, &Tenant, AddressMask)> {
        self.gateway.recorders.traces.as_ref()?;
        let head = self.head.as_ref()?;
        let context = head.trace.filter(|context| context.sampled)?;
        let (owner, addresses) = self.recorded()?;
        Some((head, context, owner, addresses))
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
        if self.gateway.meter.records_usage() {
            self.usage = self.begin_usage();
        }
        response.body_mut().watch(self);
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

    fn trace(&self, outcome: Outcome) {
        let (Some(traces), Some((head, context, owner, addresses))) =
            (&self.gateway.recorders.traces, self.traced())
        else {
            return;
        };
        // A span that was not admitted has no children.
        if self.spans != Some(true) {
            return;
        }
        let region = self.decided.as_ref().and_then(|(active, verdict)| {
            active.policy.fleet.region(verdict.region?).map(|region| region.name.clone())
        });
        traces.push(Span {
            trace: context.trace,
            parent: parent_span(context, head.span),
            id: head.span.max(1),
            ended: self.gateway.world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default(),
            outcome,
            accepted: self.accepted.map(|accepted| accepted.since(self.begun)),
            protocol: self.protocol,
            tenant: owner.id.clone(),
            region,
            client: head.client.map(|client| (client, addresses)),
            method: head.request.method.to_string(),
            host: head.request.authority.host().to_owned(),
            path: head.request.target.path().to_owned(),
        });
    }

    /// Returns the backend of the last attempt.
    fn asked<'a>(&self, owner: &'a Tenant) -> Option<LastBackend<'a>> {
        let BackendAttempt { pool, backend: address, attempts } = self.last_attempt.get()?;
        let pool = owner.pool_name(pool).map_or("default", PoolName::as_str);
        Some(LastBackend { pool, address, attempts })
    }

    fn log(&self, ended: &Outcome, now: Moment) {
        if !self.gateway.is_recording(now) {
            return;
        }
        let Some((active, verdict)) = &self.decided else {
            let active = self.gateway.active(&self.gateway.snapshot());
            return self.gateway.record(&anonymous_entry(&self.gateway, &active, self.protocol, ended), now);
        };
        let recorded = self.recorded();
        // Where a tenant's requests must not be recorded, they are only counted.
        if recorded.is_none() && verdict.tenant.is_some() {
            return;
        }
        let name = |region| active.policy.fleet.region(region).map(|region| region.name.as_str());
        let since = |moment: Option<Moment>| moment.map(|moment| moment.since(self.begun));
        let mut entry = anonymous_entry(&self.gateway, active, self.protocol, ended);
        entry.regions[1] = verdict.region.and_then(name);
        entry.decision = verdict.label;
        entry.accepted = since(self.accepted);
        entry.first_byte = since(self.first_byte);
        // Without a tenant, there are no rules that allow the rest.
        if let Some((owner, mask)) = recorded {
            entry.tenant = Some(owner.id.as_str());
            entry.backend = self.asked(owner);
            entry.personal = self.head.as_ref().map(|head| PersonalData {
                consumer: self.consumer.as_ref().map(ConsumerName::as_str),
                consumer_fault: self.consumer_fault,
                ..head.personal(mask)
            });
        }
        self.gateway.record(&entry, now);
    }
}

/// Records a request that is refused before it has an `RequestRecord`. Only counters contain its tenant,
/// if that is known.
pub(super) fn record_early_refusal(
    gateway: &Gateway,
    protocol: Protocol,
    tenant: impl FnOnce(&Snapshot) -> Option<TenantIndex>,
    reason: Reason,
) {
    let (snapshot, outcome) = (gateway.snapshot(), Outcome::refused(protocol.role(), reason));
    let active = gateway.active(&snapshot);
    gateway.count(&active, tenant(&snapshot), &outcome);
    let now = gateway.world.clock.now();
    if gateway.is_recording(now) {
        gateway.record(&anonymous_entry(gateway, &active, protocol, &outcome), now);
    }
}

/// Returns the log entry of a refused request of which nothing else is known, or may be recorded.
fn anonymous_entry<'a>(
    gateway: &'a Gateway,
    active: &'a ActivePolicy,
    protocol: Protocol,
    outcome: &'a Outcome,
) -> Entry<'a> {
    let wall = gateway.world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    let here = active.policy.fleet.region(active.region);
    let edge = here.filter(|_| outcome.role == Role::Edge).map(|region| region.name.as_str());
    Entry {
        ended_us: wall.as_micros() as u64,
        node: gateway.settings.name.as_str(),
        outcome,
        protocol,
        tenant: None,
        regions: [edge, None],
        decision: REFUSED,
        backend: None,
        accepted: None,
        first_byte: None,
        personal: None,
    }
}

impl LoggedHead {
    fn personal(&self, addresses: AddressMask) -> PersonalData<'_> {
        let UpstreamRequest { method, target, authority, headers, .. } = &*self.request;
        PersonalData {
            client: self.client,
            addresses,
            method: method.as_str(),
            host: without_port(authority),
            path: target.path(),
            request_id: headers.get(X_REQUEST_ID.as_str()),
            trace_id: self.trace.map(TraceId::of),
            consumer: None,
            consumer_fault: None,
        }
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
        let bytes_up = self.traffic.as_ref().map_or(0, Traffic::up);
        let now = self.gateway.world.clock.now();
        let served_here = self.outcome.reason.is_none()
            && self.decided.as_ref().is_some_and(|(active, verdict)| verdict.region == Some(active.region));
        let outcome = Outcome { bytes_up, served_here, total: now.since(self.begun), ..self.outcome };
        // Indexes of tenants are valid only in the policy of the decision.
        match &self.decided {
            Some((active, verdict)) => self.gateway.count(active, verdict.tenant, &outcome),
            None => self.gateway.count(&self.gateway.active(&self.gateway.snapshot()), None, &outcome),
        }
        if let Some(usage) = &self.usage {
            self.gateway.meter.end(usage);
        }
        self.count_consumer(&outcome);
        self.log(&outcome, now);
        self.trace(outcome);
    }
}

impl Debug for RequestRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RequestRecord").field("outcome", &self.outcome).finish_non_exhaustive()
    }
}

/// The label of refusals, as in [`graticule_node_core::decide::Decision::label`].
const REFUSED: &str = "refuse";
