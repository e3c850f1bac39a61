//! The stages of a tenant's gate that the edge applies after it has routed a request.

use graticule_node_core::decide::{ClientTransport, Decision, ExplainedDecision};
use graticule_node_core::gate::{self, Answer, RequestUrl};
use graticule_node_core::{Reason, Snapshot, headers};

use super::Pending;
use crate::gateway::credentials::{Evidence, KeyWait, NotAuthorized};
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
        self.gated.take_if(|gated| !gated.is_current(snapshot));
        let new =
            || GatedRequest::new(self.gateway.active(snapshot), index, gate.match_routes(self.facts.path()));
        let gated = self.gated.get_or_insert_with(|| Box::new(new()));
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

    /// Returns a response that needs no backend.
    pub(super) fn own_response(&self, answer: Answer) -> Option<Response<ResponseBody>> {
        let request = &self.facts.request;
        let url = RequestUrl {
            is_secure: self.is_secure(),
            authority: &request.authority,
            target: &request.target,
        };
        let mut own = gate::own_response(self.gate()?.gate, answer, url, &request.headers);
        self.request_id().into_iter().for_each(|id| own.headers.append(headers::X_REQUEST_ID, id));
        Some(Response::from_parts(own.status, own.headers, ResponseBody::own(own.body)))
    }

    /// Applies the last stage of the gate to any response.
    pub(in crate::gateway) fn finish(&self, response: &mut Response<ResponseBody>) {
        if let Some(gate) = self.gate() {
            gate.finish(&self.facts.request, self.is_secure(), response);
            if let Some(settings) = gate.gate.compression(gate.routes) {
                self.gateway.compress(settings, &self.facts.request, response);
            }
        }
    }

    fn is_secure(&self) -> bool {
        self.facts.arrival() != ClientTransport::Cleartext
    }
}
