//! The stages of a tenant's gate that the edge applies after it has routed a request.

use std::cell::RefCell;
use std::rc::Rc;

use graticule_node_base::Reason;
use graticule_node_http::headers;
use graticule_node_policy::compression::forbids_transformation;
use graticule_node_policy::gate::ask::ApprovalCookies;
use graticule_node_policy::gate::{self, Answer, RequestUrl};
use graticule_node_routing::decide::{ClientTransport, Decision, ExplainedDecision, Snapshot};

use super::Pending;
use crate::gateway::credentials::{Evidence, KeyWait, NotAuthorized};
use crate::gateway::facts::RequestFacts;
use crate::gateway::gated::{AppliedGate, GatedRequest, record_denial};
use crate::message::Response;
use crate::response_body::ResponseBody;

/// Why a request cannot be forwarded now.
pub(super) enum GateStop {
    Refuse(Reason),
    AwaitKey(Box<KeyWait>),
}

impl Pending {
    /// Authorizes a request that is to be forwarded: once, and again only if the documents change between attempts.
    #[inline]
    pub(super) fn pass_gate(
        &mut self,
        snapshot: &Snapshot,
        decided: &ExplainedDecision,
    ) -> Result<(), GateStop> {
        let tenant = decided
            .rationale
            .tenant
            .and_then(|index| Some((index, snapshot.policy.tenant(index)?.gate.as_deref()?)));
        let Some((index, gate)) = tenant else {
            self.gated = None;
            return Ok(());
        };
        let outdated = self.gated.take_if(|gated| !gated.is_current(snapshot));
        let gated = self.gated.get_or_insert_with(|| {
            let routes = gate.match_routes(self.facts.path());
            let cookies = outdated.map(|outdated| outdated.cookies.take()).unwrap_or_default();
            Box::new(GatedRequest::new(self.gateway.active(snapshot), index, routes, cookies))
        });
        let cookies = gated.cookies.get_mut();
        if cookies.lines().is_some() {
            let request = Rc::make_mut(&mut self.facts.request);
            cookies.renew(request.target.path(), &mut request.headers);
        }
        if gated.is_authorized || !matches!(decided.decision, Decision::Local { .. } | Decision::Relay { .. })
        {
            return Ok(());
        }
        let evidence = Evidence::Connection(self.facts.client_certificate());
        match self.gateway.authorize(gate, &gated.routes, &self.facts.request, evidence, gated.key_deadline) {
            Ok(caller) => (gated.caller, gated.is_authorized) = (caller, true),
            Err(NotAuthorized::Denied(denial)) => {
                return Err(GateStop::Refuse(record_denial(&mut self.account, gate, &denial)));
            }
            Err(NotAuthorized::AwaitsKey(wait)) => return Err(GateStop::AwaitKey(wait)),
        }
        // Backends may merge trailers into the head.
        if gate.controls_request_headers(&gated.routes) {
            self.body.drop_trailers();
        }
        self.account.consumer = gated.applied().and_then(AppliedGate::consumer);
        Ok(())
    }

    /// Waits for a key, or returns the reason to refuse the request.
    pub(super) async fn stop_at_gate(&mut self, stop: GateStop) -> Result<(), Reason> {
        match (stop, &mut self.gated) {
            (GateStop::AwaitKey(wait), Some(gated)) => {
                self.gateway.await_key(wait, &mut gated.key_deadline).await;
                Ok(())
            }
            (GateStop::AwaitKey(_), None) => Err(Reason::IssuerUnavailable),
            (GateStop::Refuse(reason), _) => Err(reason),
        }
    }

    /// Adds `WWW-Authenticate` to a refusal that is about credentials.
    pub(super) fn add_challenge(&self, reason: Reason, response: &mut Response<ResponseBody>) {
        let request = &self.facts.request;
        let gate = self.gate().map(|applied| (applied.gate, applied.routes));
        if let Some(challenge) = gate::challenge(reason, gate, &request.method, &request.headers) {
            response.headers_mut().insert("www-authenticate", &*challenge);
        }
    }

    /// Returns the gate of the request's tenant, if it has one.
    pub(super) fn gate(&self) -> Option<AppliedGate<'_>> {
        self.gated.as_ref()?.applied()
    }

    /// Returns where the cookies of approvals are kept, if the tenant has a gate.
    pub(super) fn approval_cookies(&self) -> Option<&RefCell<ApprovalCookies>> {
        self.gated.as_ref().map(|gated| &gated.cookies)
    }

    /// Records that the response is an authorizer's.
    pub(super) fn set_rejected(&self) {
        if let Some(gated) = &self.gated {
            gated.is_rejected.set(true);
        }
    }

    /// Returns a response that needs no backend.
    pub(super) fn own_response(&self, answer: Answer) -> Option<Response<ResponseBody>> {
        let url = requested_url(&self.facts);
        let mut own = gate::own_response(self.gate()?.gate, answer, url, &self.facts.request.headers);
        self.request_id().into_iter().for_each(|id| own.headers.append(headers::X_REQUEST_ID, id));
        Some(Response::from_parts(own.status, own.headers, ResponseBody::own(own.body)))
    }

    /// Applies the last stage of the gate to any response.
    pub(in crate::gateway) fn finish(&mut self, response: &mut Response<ResponseBody>) {
        let Some(gated) = &self.gated else { return };
        let Some(applied) = gated.applied() else { return };
        let request = &self.facts.request;
        let url = requested_url(&self.facts);
        gated.cookies.borrow().add_to(response.headers_mut());
        if let Some(body) = applied.replace_error(request, url, gated.is_rejected.get(), response) {
            self.account.meter_replaced(std::mem::replace(response.body_mut(), ResponseBody::own(body)));
        }
        // Before the header rules, which can replace `cache-control`.
        let compression =
            applied.gate.compression(applied.routes).filter(|_| !forbids_transformation(response.headers()));
        gate::finish_response(applied.route(), &request.headers, url.is_secure, response.headers_mut());
        if let Some(settings) = compression
            && let Some((encoding, slot)) = self.gateway.negotiate_encoding(settings, request, response)
        {
            self.account.meter_uncompressed(response.body_mut());
            response.body_mut().compress(encoding, slot);
        }
    }
}

fn requested_url(facts: &RequestFacts) -> RequestUrl<'_> {
    let is_secure = facts.arrival() != ClientTransport::Cleartext;
    RequestUrl { is_secure, authority: &facts.request.authority, target: &facts.request.target }
}
