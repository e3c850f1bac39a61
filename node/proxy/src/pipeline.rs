//! The path of a request through a worker, as named phases.
//!
//! ```text
//! edge:    parse -> route -> authenticate -> admit -> cache -+-> serve_in_region -+-> finish -> record
//!                     ^                                      +-> relay -----------+
//!                     +------------------ fail over ------------------------------+
//!
//! relayed: check residency -> admit -> authenticate -> serve_in_region -> finish -> record
//!
//! serve_in_region: authorize externally -> firewall -> cache -> rewrite request -> pool -> rewrite response
//! ```
//!
//! On routes to models, [`ModelStage`] takes the place of `serve_in_region`.
//!
//! This file and `relayed` have the order of the phases, and the other modules their details. What outlives a request
//! belongs to the [`Gateway`].

use std::rc::Rc;

use graticule_node_base::client_key::ClientKey;
use graticule_node_base::outcome::Protocol;
use graticule_node_base::shared::InFlightGuard;
use graticule_node_base::{Reason, Revocation};
use graticule_node_http::headers::{self, Headers};
use graticule_node_policy::gate;
use graticule_node_policy::policy::{PoolIndex, Tenant, TenantIndex};
use graticule_node_routing::decide::{Decision, ExplainedDecision, Snapshot};
use graticule_node_routing::retry::{Alternative, Failure, Step};
use graticule_node_runtime::pinned_in_place;
use http::{Method, StatusCode};
use tokio::time::{Instant, timeout_at};

use crate::gateway::{DecisionSummary, Gateway, RequestRecord};
use crate::informational::{InformationalChannel, InformationalResponse, InformationalSender};
use crate::ingress::{Client, Upload};
use crate::message::{ClientRequest, Response};
use crate::response_body::ResponseBody;
use crate::upstream::OutgoingRequest;

mod budgets;
mod cache;
mod connection;
mod edge_body;
mod edge_gate;
mod failover;
mod firewall;
mod guards;
mod handler;
mod idempotency;
mod immediate;
mod last_message;
mod model_responses;
mod models;
mod parse;
mod pool;
mod regional;
mod relay;
mod relayed;
pub(crate) mod responses;
mod selection;
mod token_account;

use budgets::{BudgetStop, Charging, EdgeBudgets};
use edge_body::EdgeBody;
use edge_gate::{EdgeGate, GateStop};
use failover::Failover;
use immediate::{FutureResponse, respond_now};
use models::ModelStage;
use parse::{CacheStage, EdgeDuty, RequestFacts};
use regional::{RegionalHead, RegionalRequest};
use relay::RelayAttempt;
use responses::ErrorFormat;

/// The result of sending a request to a pool or another node.
type AttemptResult = Result<Response<ResponseBody>, Failure>;

/// Serves a client's request that has a slot, from its head to the head of its response. Only the returned
/// future waits.
fn serve_at_edge(
    gateway: Rc<Gateway>,
    request: Box<ClientRequest<Upload>>,
    client: &Client,
    guard: InFlightGuard,
) -> FutureResponse {
    let protocol = Protocol::of(request.version);
    let error_format = ErrorFormat::of(&request.headers);
    let parsed = parse::client_request(&gateway, request, client);
    let address = parsed.as_ref().ok().and_then(|(facts, _)| facts.client).unwrap_or(client.address);
    let slot = gateway.slots.take(ClientKey::of(address), guard);
    let eviction = slot.eviction();
    let mut record = RequestRecord::begin(&gateway.recorder, protocol, slot);
    let (facts, upload) = match parsed {
        Ok(parsed) => parsed,
        Err(reason) => {
            let mut response = responses::refuse_unread(&gateway.settings, error_format, reason);
            record.refused(reason);
            record.attach_to(&mut response);
            return respond_now(&gateway, response);
        }
    };
    let body = EdgeBody::new(upload, &facts, gateway.settings.body_timeout);
    record.set_traffic(body.stream.traffic());
    record.describe(|| facts.logged_head());
    if facts.upgrade.is_some() {
        last_message::prepare_upgrade(&gateway, record.slot(), &facts.request.headers, &body.stream);
    }
    let failover = Failover::new(gateway.random.next_u32());
    let mut edge = EdgeRequest {
        gateway,
        facts,
        body,
        gate: EdgeGate::default(),
        budgets: EdgeBudgets::default(),
        failover,
        record,
        error_format,
        deadline: None,
        is_admitted: false,
    };
    pinned_in_place(move || async move {
        let response = eviction.unless_evicted(edge.dispatch()).await;
        let mut response = response.unwrap_or_else(|| {
            edge.refuse(edge.record.slot().revocation().map_or(Reason::RequestTimeout, Revocation::reason))
        });
        last_message::prepare_response(edge.record.slot(), &mut response);
        edge.budgets.finish(response.headers_mut());
        edge.gate.finish(&edge.gateway.encoders, &edge.facts, &mut edge.record, &mut response);
        edge.record.attach_to(&mut response);
        edge.gateway.add_date(&mut response);
        response
    })
}

/// A client's request that has no response yet.
struct EdgeRequest {
    gateway: Rc<Gateway>,
    facts: RequestFacts,
    body: EdgeBody,
    gate: EdgeGate,
    budgets: EdgeBudgets,
    failover: Failover,
    record: Box<RequestRecord>,
    error_format: ErrorFormat,
    /// When the request must have a response.
    deadline: Option<Instant>,
    /// Whether the tenant's limits and budgets have been applied.
    is_admitted: bool,
}

impl EdgeRequest {
    /// Decides where the request goes and sends it there, until there is a response or it must not be
    /// sent again.
    async fn dispatch(&mut self) -> Response<ResponseBody> {
        loop {
            // Route.
            if self.facts.cache == CacheStage::Only {
                self.facts.cache = CacheStage::Ahead;
            }
            let snapshot = self.gateway.snapshot();
            let mut routed = self.failover.route(&snapshot, &self.facts);
            if routed.rationale.selected_by.is_some() {
                Box::pin(selection::verify(self, &snapshot, &mut routed)).await;
            }
            self.gateway.shared.confirmations.enforce(&snapshot, &mut routed, &*self.gateway.world.clock);
            if routed.decision == Decision::Refuse(Reason::NoCompliantRegion)
                && !cache::edge::enter_outage(self, &snapshot, &routed)
            {
                if self.failover.has_backend_failure() {
                    // The record keeps the attempt that failed.
                    return self.give_up(Reason::NoCompliantRegion);
                }
                let Self { gateway, facts, failover, deadline, .. } = self;
                if let Some(until) =
                    failover.await_suspect_until(gateway, &snapshot, facts, &routed, *deadline)
                {
                    Box::pin(self.gateway.snapshots.replaced(&snapshot, until)).await;
                    if !self.is_admitted {
                        // The cache had nothing for an outage, but applies if the node is back.
                        self.facts.cache = CacheStage::Ahead;
                    }
                    continue;
                }
            }

            // Authenticate.
            if let Err(stop) = self.gate.authenticate(
                &self.gateway,
                &snapshot,
                &routed,
                &mut self.facts,
                &self.body.stream,
                &mut self.record,
            ) {
                self.record_decision(&snapshot, &routed, false);
                match stop {
                    GateStop::Refuse(reason) => return self.refuse_credentials(&snapshot, &routed, reason),
                    GateStop::AwaitKey(wait) => {
                        Box::pin(self.gate.await_key(&self.gateway.authenticator, wait)).await;
                        continue;
                    }
                }
            }

            // Admit.
            if self.facts.cache == CacheStage::Only && cache::edge::lacks_entry(self, &snapshot, &routed) {
                self.facts.cache = CacheStage::Bypassed;
                continue;
            }
            if !self.is_admitted {
                self.is_admitted = true;
                if let Err(stop) = self.admit(&snapshot, &routed) {
                    let Self { gateway, facts, gate, record, budgets, .. } = self;
                    if let Err(reason) = budgets.settle(Charging { gateway, facts, gate, record }, stop).await
                    {
                        let refusal = self.refuse(reason);
                        self.record_decision(&snapshot, &routed, false);
                        return refusal;
                    }
                    // The rules may have changed while it waited.
                    continue;
                }
            }
            if let Some(duty) = self.facts.duty.take_if(|_| failover::is_forwarded(routed.decision)) {
                self.record_decision(&snapshot, &routed, false);
                // The rules may change while it reads a body.
                let Some(response) = Box::pin(self.fulfil(duty)).await else { continue };
                return response;
            }

            // Look in the cache. What that forwards passes this loop again.
            if self.gate.applied().is_some_and(|gate| gate.cache().is_some())
                && cache::edge::is_next(self, &routed)
            {
                if let Some(response) = cache::edge::hit(self, &snapshot, &routed) {
                    return response;
                }
                return cache::edge::serve(self, &snapshot, &routed).await;
            }

            // Serve in this region, or relay.
            let tenant = routed.rationale.tenant.and_then(|tenant| snapshot.policy.tenant(tenant));
            if let Err(reason) = self.review_idempotency_key(tenant.map(AsRef::as_ref)) {
                return self.give_up(reason);
            }
            self.record_decision(&snapshot, &routed, true);
            let passes_on_informational =
                tenant.is_some_and(|tenant| tenant.informational) && self.facts.informational.is_some();
            let result = if self.deadline.is_none() && !passes_on_informational {
                self.attempt(&snapshot, &routed, None).await
            } else {
                // Boxed, because these options are rare and would enlarge the future of every request.
                Box::pin(self.attempt_with_options(&snapshot, &routed, passes_on_informational)).await
            };

            // Fail over.
            let step = self.next_step(&snapshot, routed.decision, &result);
            match (result, step) {
                (Ok(response), _) => return self.complete_upgrade(response),
                (Err(failure), Step::Stop) => return self.give_up(failure.reason),
                (Err(_), Step::Retry { pause: None, .. }) => {}
                (Err(_), Step::Retry { pause: Some(pause), .. }) => {
                    Box::pin(tokio::time::sleep(pause.draw(self.gateway.random.next_u32()))).await;
                }
            }
        }
    }

    #[inline]
    fn complete_upgrade(&mut self, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
        match self.body.complete_upgrade(self.facts.upgrade.as_ref(), &mut response) {
            Ok(()) => response,
            Err(reason) => self.refuse(reason),
        }
    }

    /// Returns what follows an attempt, and releases what that holds if another one does.
    #[inline]
    fn next_step(
        &mut self,
        snapshot: &Snapshot,
        decision: Decision,
        result: &AttemptResult,
    ) -> Step<Alternative> {
        let slot = self.record.slot();
        let body = &self.body.stream;
        let step = self.failover.next_step(&self.gateway, snapshot, &self.facts, body, decision, result);
        if let Step::Retry { .. } = step {
            body.end_reader();
            if let Decision::Local { .. } = decision {
                slot.leave_pool();
            }
        }
        step
    }

    /// Applies the tenant's limits and budgets.
    fn admit(&mut self, snapshot: &Snapshot, routed: &ExplainedDecision) -> Result<(), BudgetStop> {
        let Some(index) = routed.rationale.tenant else { return Ok(()) };
        let Some(tenant) = snapshot.policy.tenant(index) else { return Ok(()) };
        let route_limits = self.gate.applied().and_then(|gate| gate.route().limits.as_ref());
        let limits = route_limits.map_or(tenant.limits, |limits| limits.table);
        self.deadline = limits
            .request_timeout
            .map(|timeout| self.failover.waiting_since().unwrap_or_else(Instant::now) + timeout);
        self.body.limit(limits.body_bytes_max)?;
        if self.is_deduplicated_by(tenant) {
            self.facts.request.honour_idempotency_key(&self.body.stream);
        }
        self.record.slot().assign(snapshot, index)?;
        // Requests that are not served use up no budget.
        if tenant.budgets.is_empty()
            || !(failover::is_forwarded(routed.decision) || self.facts.cache == CacheStage::Only)
        {
            return Ok(());
        }
        let Self { gateway, facts, gate, record, budgets, .. } = self;
        budgets.charge(Charging { gateway, facts, gate, record }, snapshot, index)
    }

    #[inline]
    fn is_deduplicated_by(&self, tenant: &Tenant) -> bool {
        let request = &self.facts.request;
        tenant.idempotency_keys
            && idempotency::is_deduplicated(tenant, &request.method, self.facts.path(), &request.headers)
    }

    /// Checks that the documents of the next attempt still pass on a key that the request relies on.
    #[inline]
    fn review_idempotency_key(&mut self, tenant: Option<&Tenant>) -> Result<(), Reason> {
        if !self.facts.request.is_deduplicated || tenant.is_some_and(|tenant| self.is_deduplicated_by(tenant))
        {
            return Ok(());
        }
        idempotency::withdraw(&mut self.facts, &self.failover)
    }

    /// Does what the edge owes a request before it is forwarded. Returns the response if the request ends here.
    async fn fulfil(&mut self, duty: EdgeDuty) -> Option<Response<ResponseBody>> {
        match duty {
            EdgeDuty::Continue => {
                let (informational, version) = self.facts.informational.as_ref()?;
                informational.send(*version, StatusCode::CONTINUE, &Headers::new());
                None
            }
            EdgeDuty::ReadBody => {
                let reason = self.body.read_before_upgrade(&mut self.facts, self.deadline).await.err()?;
                Some(self.refuse(reason))
            }
            // Reflecting the request would show scripts the credentials that their browser has added.
            EdgeDuty::Respond if self.facts.request.method == Method::TRACE => {
                Some(self.refuse(Reason::NotSupported))
            }
            EdgeDuty::Respond => Some(responses::empty(self.facts.request_id())),
        }
    }

    /// Makes an attempt that has a deadline, or whose informational responses are passed on.
    async fn attempt_with_options(
        &mut self,
        snapshot: &Snapshot,
        routed: &ExplainedDecision,
        passes_on_informational: bool,
    ) -> AttemptResult {
        let deadline = self.deadline;
        let writer = self.facts.informational.clone().filter(|_| passes_on_informational);
        let attempt = async {
            let Some((writer, version)) = &writer else {
                return self.attempt(snapshot, routed, None).await;
            };
            let (mut receiver, sender) = InformationalChannel::default().split();
            let pass_on = |head: &InformationalResponse| writer.send(*version, head.status, &head.headers);
            receiver.until(self.attempt(snapshot, routed, Some(&sender)), pass_on).await
        };
        match deadline {
            None => attempt.await,
            Some(deadline) => timeout_at(deadline, attempt)
                .await
                .unwrap_or_else(|_| Err(Failure::sent(Reason::DeadlineExceeded))),
        }
    }

    async fn attempt(
        &mut self,
        snapshot: &Snapshot,
        routed: &ExplainedDecision,
        informational: Option<&InformationalSender>,
    ) -> AttemptResult {
        match routed.decision {
            Decision::Refuse(reason) => Err(Failure::not_sent(reason)),
            Decision::Redirect { .. } => Ok(responses::redirect(&self.gateway.settings, &self.facts)),
            Decision::Respond { answer, .. } => {
                self.gate.own_response(answer, &self.facts).ok_or(Failure::not_sent(Reason::UnknownTenant))
            }
            Decision::Local { tenant, pool: PoolIndex::MODELS } => {
                Box::pin(self.ask_model(snapshot, tenant)).await
            }
            Decision::Local { tenant, pool }
                if self.facts.cache.is_in_region()
                    && self.gate.applied().is_some_and(|gate| gate.cache().is_some()) =>
            {
                cache::edge::serve_here(self, snapshot, tenant, pool, informational).await
            }
            Decision::Local { tenant, pool } => self.serve_here(snapshot, tenant, pool, informational).await,
            Decision::Relay { region, .. } => {
                let attempt = RelayAttempt {
                    gateway: &self.gateway,
                    facts: &mut self.facts,
                    body: &mut self.body.stream,
                    failover: &mut self.failover,
                    gate: &self.gate,
                    slot: self.record.slot(),
                };
                // Boxed, because it would enlarge the future of every request.
                pinned_in_place(move || attempt.send(snapshot, &routed.rationale, region, informational))
                    .await
            }
        }
    }

    async fn serve_here(
        &self,
        snapshot: &Snapshot,
        tenant: TenantIndex,
        pool: PoolIndex,
        informational: Option<&InformationalSender>,
    ) -> AttemptResult {
        let Some(target) = pool::target(&self.gateway, snapshot, tenant, pool, &self.facts.request.headers)
        else {
            return Err(Failure::not_sent(Reason::NoCompliantRegion));
        };
        let regional = RegionalRequest::new(
            &self.gateway,
            snapshot,
            target,
            &self.record,
            &self.body.stream,
            informational,
        );
        let mut copy = None;
        let head = self.gate.regional_head(&self.facts.request, &mut copy);
        let may_wait = || !self.failover.has_other_region(&self.gateway, &self.facts, snapshot.here.region);
        let mut response = serve_in_region(&regional, head, may_wait).await?;
        if let Some(tenant) = snapshot.policy.tenant(regional.target.tenant)
            && !matches!(self.facts.cache, CacheStage::Fetch(_))
        {
            responses::add_edge_headers(&self.gateway, snapshot, tenant, snapshot.here.region, &mut response);
        }
        Ok(response)
    }

    async fn ask_model(&self, snapshot: &Snapshot, tenant: TenantIndex) -> AttemptResult {
        let Self { gateway, facts, record, body, .. } = self;
        let stage = ModelStage {
            gateway,
            snapshot,
            tenant,
            record,
            body: &body.stream,
            address: facts.client,
            attested: None,
        };
        let mut response = stage.serve(self.gate.regional_head(&facts.request, &mut None)).await?;
        if let Some(tenant) = snapshot.policy.tenant(tenant) {
            responses::add_edge_headers(gateway, snapshot, tenant, snapshot.here.region, &mut response);
        }
        Ok(response)
    }

    /// Records a decision, whose terms later documents can revoke. Adds this node's span, if there is one, to the trace
    /// headers for the next recipient.
    fn record_decision(&mut self, snapshot: &Snapshot, routed: &ExplainedDecision, is_attempted: bool) {
        let summary = DecisionSummary::of(routed, snapshot.here.region);
        self.record.begin_attempt(snapshot, if is_attempted { summary } else { summary.refused() });
        if let Some(span) = self.record.span() {
            headers::set_trace_parent(&mut Rc::make_mut(&mut self.facts.request).headers, span);
        }
        self.record.bind(self.facts.origin());
        // Requests of other consumers may wait for a fetch of the cache.
        if self.record.consumer.is_some()
            && !matches!(self.facts.cache, CacheStage::Fetch(_))
            && let Some(credential) = self.gate.credential()
        {
            self.record.slot().add_terms(|terms| {
                terms.credential = Some(credential);
                terms.tls = self.facts.tls();
            });
        }
    }

    fn refuse_credentials(
        &mut self,
        snapshot: &Snapshot,
        routed: &ExplainedDecision,
        reason: Reason,
    ) -> Response<ResponseBody> {
        // A request is charged only once.
        let tenant = routed.rationale.tenant.filter(|_| !self.is_admitted);
        let Self { gateway, facts, record, budgets, .. } = self;
        let reason = budgets.charge_refused(gateway, &snapshot.budgets, tenant, facts, record, reason);
        self.give_up(reason)
    }

    /// Refuses a request whose last decision or attempt has failed for `reason`.
    fn give_up(&mut self, reason: Reason) -> Response<ResponseBody> {
        self.refuse(self.failover.refusal_of(&self.facts, reason))
    }

    fn refuse(&mut self, reason: Reason) -> Response<ResponseBody> {
        self.record.refused(reason);
        let mut response =
            responses::refusal(&self.gateway.settings, self.error_format, reason, self.facts.request_id());
        if self.error_format == ErrorFormat::Http {
            self.gate.add_challenge(reason, &self.facts.request, &mut response);
        }
        // These reasons end requests that a backend may already have.
        if matches!(reason, Reason::RulesChanged | Reason::Disconnected)
            && !self.facts.request.is_repeatable()
        {
            response.headers_mut().remove("retry-after");
        }
        response
    }
}

/// Serves an authenticated and admitted request, of a client or of another node, with a pool of this region. The
/// response is a backend's, or that of an authorizer which rejects the request.
///
/// `may_wait` is called if the pool is full, and returns whether the request queues for it.
async fn serve_in_region(
    regional: &RegionalRequest<'_>,
    head: RegionalHead<'_>,
    may_wait: impl FnOnce() -> bool,
) -> AttemptResult {
    let (request, route) = match head {
        RegionalHead::Plain(request) => (request, None),
        RegionalHead::Gated(request, stages) => {
            // Authorize externally, and inspect. Boxed, because it would enlarge the future of every request.
            if let Some(routes) = stages.guarded
                && let Some(rejection) = Box::pin(guards::check(regional.guarded(), routes, stages, request))
                    .await
                    .map_err(Failure::not_sent)?
            {
                return Ok(responses::from_backend(rejection));
            }

            // Rewrite the request.
            gate::prepare_for_backend(stages.route, &mut request.target, &mut request.headers);
            (&*request, Some(stages.route))
        }
    };

    // Enter the pool, and send.
    let outgoing = OutgoingRequest::new(request, regional.body, regional.informational);
    let RegionalRequest { gateway, snapshot, record, ref target, eviction, .. } = *regional;
    let mut response =
        pool::send(gateway, snapshot, record.slot(), target, outgoing, may_wait, eviction).await?;

    // Rewrite the response.
    if let Some(route) = route {
        gate::rewrite_response(route, &request.authority, response.headers_mut());
    }
    Ok(responses::from_backend(response))
}
