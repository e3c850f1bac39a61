//! Carries out routing decisions: sends a request to a local pool or through a tunnel, and retries it
//! after a failure.

use std::rc::Rc;

use graticule_node_base::client_key::ClientKey;
use graticule_node_base::{Reason, RegionIndex, RegionSet};
use graticule_node_http::headers;
use graticule_node_mesh::mesh::PeerId;
use graticule_node_policy::policy::Policy;
use graticule_node_routing::decide::{Decision, ExplainedDecision, Request, Snapshot, decide};
use graticule_node_routing::retry::{Failure, Pause, Retries, Step};
use graticule_node_runtime::pinned_in_place;
use http::StatusCode;
use http_body::Body;
use smallvec::SmallVec;
use tokio::time::{Instant, timeout_at};

use super::account::{DecisionSummary, RequestRecord};
use super::answer::{self, ErrorFormat};
use super::facts::{RequestFacts, Upgrade};
use super::gated::GatedRequest;
use super::{Gateway, SharedSnapshot};
use crate::body::{self, RequestBody, UpgradeInput};
use crate::informational::{InformationalChannel, InformationalResponse, InformationalSender};
use crate::ingress;
use crate::message::Response;
use crate::response_body::ResponseBody;

mod admission;
mod duty;
mod failover;
mod gate;
mod local;
mod remote;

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
    /// When the request began to wait for a suspect node, if it has.
    waiting_since: Option<Instant>,
    /// Whether the tenant's limits have been applied.
    is_limited: bool,
    /// The regions that are not tried again.
    tried: RegionSet,
    /// The nodes of other regions that the request was sent to.
    tried_peers: SmallVec<[PeerId; 4]>,
    retries: Retries,
    random: u32,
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
        let (input, body) = if facts.upgrade.is_some() && upload.is_end_stream() {
            let (input, body) = body::upgrade();
            (Some(input), RequestBody::upgrade(body))
        } else {
            let is_idempotent = facts.request.method.is_idempotent();
            (None, RequestBody::client(upload, gateway.settings.body_timeout, is_idempotent))
        };
        account.set_traffic(body.traffic());
        account.describe(|| facts.for_account());
        let random = gateway.random();
        let client = account.slot().client();
        Self {
            gateway,
            facts,
            client,
            error_format,
            body,
            input,
            deadline: None,
            waiting_since: None,
            is_limited: false,
            tried: RegionSet::EMPTY,
            tried_peers: SmallVec::new(),
            retries: Retries::default(),
            random,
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
            if decided.decision == NO_REGION {
                if self.retries.has_backend_failure() {
                    // The record keeps the attempt that failed.
                    return self.refuse(self.retries.refusal(Reason::NoCompliantRegion));
                }
                if let Some(until) = self.suspect_awaited_until(&snapshot, &decided.rationale) {
                    Box::pin(self.next_snapshot(&snapshot, until)).await;
                    continue;
                }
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
            if let Some(duty) = self.facts.duty
                && let Some(response) = Box::pin(self.fulfil(duty, &snapshot, &decided)).await
            {
                return response;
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
            Decision::Relay { region, .. } => {
                // Boxed, because it would enlarge the future of every request.
                pinned_in_place(|| self.relay(snapshot, &decided.rationale, region, listener)).await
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
            random: self.random,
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
        let mut response =
            answer::refusal(&self.gateway.settings, self.error_format, reason, self.request_id());
        if self.error_format == ErrorFormat::Http {
            self.add_challenge(reason, &mut response);
        }
        response
    }

    /// Redirects the client to HTTPS.
    fn redirect(&self) -> Response<ResponseBody> {
        let target = &self.facts.request.target;
        answer::redirect(&self.gateway.settings, (self.facts.host(), target), self.request_id())
    }

    fn request_id(&self) -> Option<&[u8]> {
        self.facts.request.headers.get(headers::X_REQUEST_ID.as_str())
    }

    async fn wait(&self, pause: Pause) {
        Box::pin(tokio::time::sleep(pause.draw(self.gateway.random()))).await;
    }
}

fn region_name(policy: &Policy, region: RegionIndex) -> Option<&str> {
    policy.fleet.region(region).map(|region| region.name.as_str())
}

/// The decision if no region is left to try.
const NO_REGION: Decision = Decision::Refuse(Reason::NoCompliantRegion);
