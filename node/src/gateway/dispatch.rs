//! Carries out routing decisions: sends a request to a local pool or through a tunnel, and retries it
//! after a failure.

use std::rc::Rc;

use graticule_node_core::decide::{Decision, ExplainedDecision, Request, decide, peers};
use graticule_node_core::framing::{BodyLength, RequestHeadRef};
use graticule_node_core::mesh::{PeerId, TenantLookup};
use graticule_node_core::policy::{Policy, PoolIndex, Tenant, TenantIndex};
use graticule_node_core::retry::{Alternative, Attempt, Cost, Failure, Pause, Retries, Step, Target};
use graticule_node_core::slots::ClientKey;
use graticule_node_core::{Reason, RegionIndex, RegionSet, Snapshot, headers};
use http::StatusCode;
use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

use super::account::{DecisionSummary, RequestRecord};
use super::answer::ErrorFormat;
use super::facts::{RequestFacts, Upgrade};
use super::gated::GatedRequest;
use super::last_stages::LocalRequest;
use super::{Gateway, SharedSnapshot, answer};
use crate::body::{self, RequestBody, UpgradeInput};
use crate::informational::{InformationalChannel, InformationalResponse, InformationalSender};
use crate::ingress;
use crate::message::Response;
use crate::relay::{self, Tunnel, TunnelRequest};
use crate::response_body::ResponseBody;
use crate::upstream::{OutgoingRequest, PooledBody, TargetPool};

mod gate;

/// A request that has no response yet.
pub(super) struct Pending {
    gateway: Rc<Gateway>,
    facts: RequestFacts,
    /// The client that the request is counted for.
    client: ClientKey,
    /// The format of an error response.
    error_format: ErrorFormat,
    body: RequestBody,
    /// The destination of the client's data if the connection is upgraded.
    input: Option<UpgradeInput>,
    /// When the request must have a response.
    deadline: Option<Instant>,
    /// Whether the tenant's limits have been applied.
    is_limited: bool,
    /// The regions that are not tried again.
    tried: RegionSet,
    /// The nodes of other regions that the request was sent to.
    tried_peers: SmallVec<[PeerId; 4]>,
    retries: Retries,
    chance: u32,
    /// The state of the tenant's request policies, if it has any.
    gated: Option<Box<GatedRequest>>,
    pub(super) account: Box<RequestRecord>,
}

/// Options of one attempt that only some tenants use.
struct AttemptOptions {
    deadline: Option<Instant>,
    /// Receives the backend's informational responses, if they are passed on.
    heard: Option<InformationalChannel>,
}

/// The result of sending the request to a pool or another node.
type Sent = Result<Response<ResponseBody>, Failure>;

impl Pending {
    /// Creates a request without a decision.
    pub(super) fn new(
        gateway: Rc<Gateway>,
        facts: RequestFacts,
        error_format: ErrorFormat,
        upload: ingress::Upload,
        mut account: Box<RequestRecord>,
    ) -> Self {
        let (input, body) = if facts.upgrade.is_some() {
            let (input, body) = body::upgrade();
            (Some(input), RequestBody::upgrade(body))
        } else {
            let is_idempotent = facts.request.method.is_idempotent();
            (None, RequestBody::client(upload, gateway.settings.body_timeout, is_idempotent))
        };
        account.set_traffic(body.traffic());
        account.describe(|| facts.for_account());
        let (chance, client) = (gateway.chance(), account.slot().client());
        Self {
            gateway,
            facts,
            client,
            error_format,
            body,
            input,
            deadline: None,
            is_limited: false,
            tried: RegionSet::EMPTY,
            tried_peers: SmallVec::new(),
            retries: Retries::default(),
            chance,
            gated: None,
            account,
        }
    }

    /// Decides where the request goes and sends it there, until there is a response or it must not be
    /// sent again.
    pub(super) async fn route(&mut self) -> Response<ResponseBody> {
        loop {
            let snapshot = self.gateway.snapshot();
            let decided = self.decide(&snapshot);
            if decided.decision == NO_REGION && self.retries.has_backend_failure() {
                // The record keeps the attempt that failed.
                return self.refuse(self.retries.refusal(Reason::NoCompliantRegion));
            }
            if let Err(stop) = self.pass_gate(&snapshot, &decided) {
                self.account_for(&snapshot, &decided, false);
                match Box::pin(self.stop_at_gate(stop)).await {
                    Ok(()) => continue,
                    Err(reason) => return self.refuse(reason),
                }
            }
            if !std::mem::replace(&mut self.is_limited, true)
                && let Some(refusal) = self.admit(&snapshot, &decided)
            {
                return refusal;
            }
            self.account_for(&snapshot, &decided, true);
            let sent = match self.options(&snapshot, &decided) {
                AttemptOptions { deadline: None, heard: None } => {
                    self.attempt(&snapshot, &decided, None).await
                }
                // Boxed, because these options are rare and would enlarge the future of every request.
                options => Box::pin(self.attempt_with(&snapshot, &decided, options)).await,
            };
            let step = self.next_step(&snapshot, decided.decision, &sent);
            match (sent, step) {
                (Ok(response), _) => return self.answered(response),
                (Err(failure), Step::Stop) => return self.refuse(self.retries.refusal(failure.reason)),
                (Err(_), Step::Retry { pause: None, .. }) => {}
                (Err(_), Step::Retry { pause: Some(pause), .. }) => self.wait(pause).await,
            }
        }
    }

    async fn attempt(
        &mut self,
        snapshot: &Snapshot,
        decided: &ExplainedDecision,
        listener: Option<&InformationalSender>,
    ) -> Sent {
        match decided.decision {
            Decision::Refuse(reason) => Err(Failure::not_sent(reason)),
            Decision::Redirect { .. } => Ok(self.redirect()),
            Decision::Respond { answer, .. } => {
                self.own_response(answer).ok_or(Failure::not_sent(Reason::UnknownTenant))
            }
            Decision::Local { tenant, pool } => self.local(snapshot, (tenant, pool), listener).await,
            Decision::Relay { tenant, region } => {
                // Boxed, because it would enlarge the future of every request.
                Box::pin(self.relay(snapshot, decided, (tenant, region), listener)).await
            }
        }
    }

    /// Makes an attempt with the options of a tenant.
    async fn attempt_with(
        &mut self,
        snapshot: &Snapshot,
        decided: &ExplainedDecision,
        options: AttemptOptions,
    ) -> Sent {
        let early = self.facts.early.clone();
        let attempt = async {
            let Some((mut heads, listener)) = options.heard.map(InformationalChannel::split) else {
                return self.attempt(snapshot, decided, None).await;
            };
            let pass_on = |head: &InformationalResponse| {
                if let Some((early, version)) = &early {
                    early.send(*version, head.status, &head.headers);
                }
            };
            heads.until(self.attempt(snapshot, decided, Some(&listener)), pass_on).await
        };
        match options.deadline {
            None => attempt.await,
            Some(deadline) => timeout_at(deadline, attempt)
                .await
                .unwrap_or_else(|_| Err(Failure::sent(Reason::DeadlineExceeded))),
        }
    }

    /// Returns the step that follows an attempt, and excludes what has failed from the next decision.
    fn next_step(&mut self, snapshot: &Snapshot, decision: Decision, sent: &Sent) -> Step<Alternative> {
        let (target, tenant, region) = match decision {
            Decision::Local { tenant, .. } => (Target::Pool, tenant, snapshot.here.region),
            Decision::Relay { tenant, region } => (Target::Node, tenant, region),
            Decision::Redirect { .. } | Decision::Respond { .. } | Decision::Refuse(_) => return Step::Stop,
        };
        let attempt = Attempt {
            target,
            outcome: sent.as_ref().map(|response| response.status().as_u16()).map_err(|failure| *failure),
            replay: self.body.replay(self.facts.request.method.is_idempotent()),
        };
        let owner = snapshot.policy.tenant(tenant);
        let budget = snapshot.pools.of(tenant).map(|pools| &*pools.budget);
        let mut retries = self.retries;
        let step = retries.handle_outcome(&attempt, budget, |alternative, cost| {
            // The next decision finds the alternative, if any. It must be known before only if the retry
            // is paid for.
            let is_possible = cost == Cost::Free
                || alternative == Alternative::OtherNode
                    && owner.is_some_and(|owner| self.has_other_node(owner, region))
                || self.has_other_region(region);
            is_possible.then_some(alternative)
        });
        self.retries = retries;
        if let Step::Retry { to, .. } = step {
            self.body.end_reader();
            if to != Alternative::OtherNode {
                self.tried.insert(region);
            }
            if target == Target::Pool {
                self.account.slot().leave_pool();
            }
        }
        step
    }

    /// Applies the tenant's limits and budgets after the first decision. Returns the refusal, if there is one.
    fn admit(
        &mut self,
        snapshot: &SharedSnapshot,
        decided: &ExplainedDecision,
    ) -> Option<Response<ResponseBody>> {
        let index = decided.rationale.tenant?;
        let tenant = snapshot.policy.tenant(index)?;
        // Requests that are not forwarded use up no budget.
        let is_forwarded = matches!(decided.decision, Decision::Local { .. } | Decision::Relay { .. });
        let limited =
            self.limit(tenant).and_then(|()| self.gateway.assign_slot(snapshot, index, self.account.slot()));
        let refusal = match limited {
            Err(reason) => self.refuse(reason),
            Ok(()) if tenant.budgets.is_empty() || !is_forwarded => return None,
            Ok(()) => self.charge(snapshot, index)?,
        };
        self.account_for(snapshot, decided, false);
        Some(refusal)
    }

    fn limit(&mut self, tenant: &Tenant) -> Result<(), Reason> {
        let of_route = self.gate().and_then(|gate| gate.route().limits.as_ref());
        let limits = of_route.map_or(tenant.limits, |limits| limits.table);
        self.deadline = limits.request_timeout.map(|timeout| Instant::now() + timeout);
        if let Some(bytes_max) = limits.body_bytes_max {
            if self.body.length().is_some_and(|bytes| bytes > bytes_max) {
                return Err(Reason::BodyTooLarge);
            }
            self.body.limit(bytes_max);
        }
        Ok(())
    }

    /// Charges the request to the tenant's budgets. Returns the refusal, if there is one.
    fn charge(&mut self, snapshot: &Snapshot, tenant: TenantIndex) -> Option<Response<ResponseBody>> {
        let charged =
            self.gateway.charge(snapshot, tenant, &self.facts, self.client, self.account.consumer.as_ref());
        let exceeded = charged.map(|permits| self.account.permits = permits).err()?;
        let mut refusal = self.refuse(exceeded.reason());
        answer::add_rate_limit_headers(refusal.headers_mut(), &exceeded);
        Some(refusal)
    }

    /// Returns the options for the next attempt.
    fn options(&self, snapshot: &Snapshot, decided: &ExplainedDecision) -> AttemptOptions {
        let tenant = decided.rationale.tenant.and_then(|tenant| snapshot.policy.tenant(tenant));
        let listens = tenant.is_some_and(|tenant| tenant.informational) && self.facts.early.is_some();
        AttemptOptions { deadline: self.deadline, heard: listens.then(InformationalChannel::default) }
    }

    /// Checks the response to an upgrade request, and connects the client's data to an upgraded backend.
    fn answered(&mut self, mut response: Response<ResponseBody>) -> Response<ResponseBody> {
        let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        let is_believed = match &self.facts.upgrade {
            // An HTTP/2 client does not receive `sec-websocket-accept`, so the backend's value is
            // verified here.
            Some(Upgrade::Connect { key: Some(key) }) if is_upgrade => {
                headers::is_websocket_accepted(response.headers(), key)
            }
            // The client would interpret a success as a completed upgrade.
            Some(Upgrade::Connect { .. }) => is_upgrade || !response.status().is_success(),
            _ => true,
        };
        if !is_believed {
            return self.refuse(Reason::BackendFailed);
        }
        if is_upgrade {
            self.input.take().into_iter().for_each(|input| response.body_mut().set_input(input));
        }
        response
    }

    fn decide(&self, snapshot: &Snapshot) -> ExplainedDecision {
        decide(snapshot, &self.request(self.tried))
    }

    fn request(&self, tried: RegionSet) -> Request<'_> {
        Request {
            host: self.facts.host(),
            method: &self.facts.request.method,
            path: self.facts.path(),
            alternatives: &self.facts.alternatives,
            query: self.facts.request.target.query().unwrap_or_default(),
            headers: &self.facts.request.headers,
            arrival: self.facts.arrival(),
            client: self.facts.client,
            tried,
            chance: self.chance,
        }
    }

    fn body_length(&self) -> BodyLength {
        if self.facts.upgrade.is_some() || self.body.is_empty() {
            BodyLength::None
        } else {
            self.body.length().map_or(BodyLength::Unknown, BodyLength::Known)
        }
    }

    /// Records a decision, and adds this node's span, if there is one, to the trace headers for the next
    /// recipient.
    fn account_for(&mut self, snapshot: &SharedSnapshot, decided: &ExplainedDecision, is_tried: bool) {
        let verdict = DecisionSummary::of(decided, snapshot.here.region);
        self.account.begin_attempt(snapshot, if is_tried { verdict } else { verdict.refused() });
        if let Some(span) = self.account.span() {
            headers::set_trace_parent(&mut Rc::make_mut(&mut self.facts.request).headers, span);
        }
    }

    pub(super) fn refuse(&mut self, reason: Reason) -> Response<ResponseBody> {
        self.account.refused(reason);
        answer::refusal(&self.gateway.settings, self.error_format, reason, self.request_id())
    }

    /// Redirects the client to HTTPS.
    fn redirect(&self) -> Response<ResponseBody> {
        let target = &self.facts.request.target;
        answer::redirect(&self.gateway.settings, (self.facts.host(), target), self.request_id())
    }

    fn request_id(&self) -> Option<&[u8]> {
        self.facts.request.headers.get(headers::X_REQUEST_ID.as_str())
    }

    /// Sends the request to one of the tenant's pools in this region.
    async fn local(
        &mut self,
        snapshot: &Snapshot,
        (tenant, index): (TenantIndex, PoolIndex),
        listener: Option<&InformationalSender>,
    ) -> Sent {
        let here = snapshot.here.region;
        let asked = self.gateway.asked(snapshot, (tenant, index), &self.facts.request.headers);
        let (Some(owner), Some(asked)) = (snapshot.policy.tenant(tenant), asked) else {
            return Err(Failure::not_sent(Reason::NoCompliantRegion));
        };
        let (slot, mut prepared) = (self.account.slot(), None);
        if let Some(gate) = self.gate() {
            let (local, request) = (
                LocalRequest { snapshot, tenant, slot },
                prepared.insert(gate.for_this_region(&self.facts.request)),
            );
            let rejection = self.gateway.apply_last_stages(local, gate, request).await;
            if let Some(rejection) = rejection.map_err(Failure::not_sent)? {
                return Ok(self.local_response(snapshot, owner, rejection));
            }
        }
        if !slot.try_enter_pool(&asked) {
            let queued = Box::pin(slot.queue_for_pool(&asked, !self.has_other_region(here)));
            queued.await.map_err(Failure::not_sent)?;
        }
        let asked = TargetPool { last_attempt: Some(self.account.last_attempt()), ..asked };
        let request = prepared.as_deref().unwrap_or(&self.facts.request);
        let outgoing = OutgoingRequest { request, body: &self.body, listener };
        let response = self.gateway.backends.send(&asked, self.gateway.chance(), outgoing).await?;
        Ok(self.local_response(snapshot, owner, response))
    }

    /// Prepares the response from a pool of this region for the client.
    #[inline]
    fn local_response(
        &self,
        snapshot: &Snapshot,
        owner: &Tenant,
        response: Response<PooledBody>,
    ) -> Response<ResponseBody> {
        let mut response = response.map(ResponseBody::backend);
        answer::strip_backend_headers(&mut response);
        let region = region_name(&snapshot.policy, snapshot.here.region);
        answer::add_edge_headers(&self.gateway.own_lines, &mut response, owner, region);
        response
    }

    async fn wait(&self, pause: Pause) {
        Box::pin(tokio::time::sleep(pause.draw(self.gateway.chance()))).await;
    }

    /// Sends the request to a node of another region.
    async fn relay(
        &mut self,
        snapshot: &Snapshot,
        decided: &ExplainedDecision,
        (tenant, region): (TenantIndex, RegionIndex),
        listener: Option<&InformationalSender>,
    ) -> Sent {
        let gateway = Rc::clone(&self.gateway);
        let Some(owner) = snapshot.policy.tenant(tenant) else {
            return Err(Failure::not_sent(Reason::UnknownTenant));
        };
        let Some(tunnel) = self.tunnel(snapshot, owner, region) else {
            return Err(Failure::not_sent(Reason::NoCompliantRegion));
        };
        let target = tunnel.target.id;
        self.tried_peers.push(target);
        let attested = self.gate().map(|gate| gate.for_tunnel(&self.facts.request));
        let head = RequestHeadRef {
            tenant: &owner.id,
            tenant_version: owner.version.0,
            fleet_version: snapshot.policy.fleet.version.0,
            client: decided.rationale.client,
            method: &self.facts.request.method,
            authority: &self.facts.request.authority,
            target: &self.facts.request.target,
            headers: &attested.as_deref().unwrap_or(&self.facts.request).headers,
            body: self.body_length(),
            upgrade: self.facts.upgrade.is_some(),
        };
        let open_timeout = gateway.settings.open_timeout;
        let may_leave = || self.has_other_node(owner, region) || self.has_other_region(region);
        let (body, client) = (&self.body, self.client);
        let request = TunnelRequest { head, body, may_leave, open_timeout, client, listener };
        let sent =
            relay::send(&gateway.world, &tunnel, request, |at| gateway.shared.suspect(target, at)).await;
        match sent {
            Ok(response) => {
                let mut response = response.map(|body| ResponseBody::tunnel(Box::into_pin(body)));
                let region = region_name(&snapshot.policy, region);
                answer::add_edge_headers(&gateway.own_lines, &mut response, owner, region);
                Ok(response)
            }
            Err(failure) => {
                // The refusal concerns one pool. If the tenant has several, the node may be able to
                // serve the others.
                if failure == Failure::unprocessed(Reason::NoCompliantRegion) && owner.content.is_empty() {
                    gateway.shared.refused(target, &owner.id);
                }
                // If the client's body ended early, that is the cause, whatever the node reports.
                Err(self.body.fault().map_or(failure, Failure::sent))
            }
        }
    }

    /// Returns a tunnel to a node of `region` that the request was not sent to.
    fn tunnel(&self, snapshot: &Snapshot, owner: &Tenant, region: RegionIndex) -> Option<Rc<Tunnel>> {
        let tunnels = &self.gateway.tunnels;
        let state = snapshot.mesh.regions.get(region.position())?;
        let in_flight = |peer| tunnels.in_flight(peer);
        let peer = peers::choose(state, &owner.id, &self.tried_peers, in_flight, self.gateway.chance())?;
        tunnels.get(peer.id)
    }

    /// Returns whether `region` currently has a node that can serve the request and that it was not sent
    /// to.
    fn has_other_node(&self, owner: &Tenant, region: RegionIndex) -> bool {
        let snapshot = self.gateway.snapshot();
        let sought = TenantLookup::new(&owner.id);
        snapshot.mesh.regions.get(region.position()).is_some_and(|state| {
            let mut peers = state.peers.iter().filter(|peer| peer.can_serve(&sought));
            peers.any(|peer| !self.tried_peers.contains(&peer.id))
        })
    }

    /// Returns whether the request could currently be sent to a region other than `region`.
    fn has_other_region(&self, region: RegionIndex) -> bool {
        let mut tried = self.tried;
        tried.insert(region);
        let decided = decide(&self.gateway.snapshot(), &self.request(tried));
        !matches!(decided.decision, Decision::Refuse(_))
    }
}

fn region_name(policy: &Policy, region: RegionIndex) -> Option<&str> {
    policy.fleet.region(region).map(|region| region.name.as_str())
}

/// The decision if no region is left to try.
const NO_REGION: Decision = Decision::Refuse(Reason::NoCompliantRegion);
