//! Applies a tenant's gate to a relayed request. Of the documents of the two nodes, the newer one decides about access.

use std::cell::RefCell;

use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use graticule_node_http::path::NormalizedPath;
use graticule_node_mesh::framing::RequestHead;
use graticule_node_policy::gate::ask::ApprovalCookies;
use graticule_node_policy::gate::{
    self, Attestation, CONSUMER, Caller, Denial, SUBJECT, must_authorize_again,
};
use graticule_node_policy::policy::{CredentialPlace, Gate, MatchedRoutes, PlaceKind, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use http::StatusCode;

use super::account::RequestRecord;
use super::credentials::{Evidence, NotAuthorized};
use super::gated::{AppliedGate, record_denial};
use super::last_stages::LocalRequest;
use super::{Gateway, answer};
use crate::informational::{InformationalResponse, InformationalSender};
use crate::message::{Response, UpstreamRequest};
use crate::upstream::PooledBody;

/// What the serving node has to do for a request of which it or the edge has a gate.
#[derive(Debug)]
pub(super) struct RelayedGate {
    tenant: TenantIndex,
    attestation: Option<Attestation>,
    /// The routes of this node's gate, if it has one.
    routes: Option<MatchedRoutes>,
    must_authorize: bool,
    /// Whether this node asks an authorizer.
    pub(super) asks: bool,
    cookies: RefCell<ApprovalCookies>,
}

impl RelayedGate {
    /// Returns `None` if neither node has a gate for the tenant.
    #[inline]
    pub(super) fn of(
        snapshot: &Snapshot,
        index: TenantIndex,
        head: &RequestHead,
        path: &NormalizedPath<'_>,
    ) -> Result<Option<Box<Self>>, Reason> {
        let tenant = snapshot.policy.tenant(index).ok_or(Reason::PolicySkew)?;
        let gate = tenant.gate.as_deref();
        let attestation = Attestation::read(&head.headers);
        if gate.is_none() && attestation.is_none() {
            return Ok(None);
        }
        let routes = gate
            .map(|gate| gate.unambiguous_routes(&path.path, &path.alternatives).ok_or(Reason::PolicySkew));
        let routes = routes.transpose()?;
        let ask = gate.zip(routes.as_ref()).and_then(|(gate, routes)| gate.ask(routes));
        let must_authorize =
            must_authorize_again(attestation, tenant.version.0.cmp(&head.tenant_version), ask)?;
        let asks = ask.is_some();
        let cookies = RefCell::default();
        Ok(Some(Box::new(Self { tenant: index, attestation, routes, must_authorize, asks, cookies })))
    }

    /// Sends the cookies of an approval ahead of the response, so that the edge has them if none follows.
    pub(super) fn announce_cookies(&self, edge: &InformationalSender) {
        if let Some(lines) = self.cookies.borrow().lines() {
            edge.queue_response(InformationalResponse {
                status: StatusCode::CONTINUE,
                headers: lines.clone(),
            });
        }
    }

    /// Prepares the headers of a response for the edge. `is_rejected` says whether it is an authorizer's.
    pub(super) fn finish(
        &self,
        snapshot: &Snapshot,
        request: &UpstreamRequest,
        is_rejected: bool,
        response: &mut Headers,
    ) {
        if is_rejected {
            answer::mark_as_rejection(response);
        } else if let Some((gate, routes)) = self.own(snapshot) {
            gate::rewrite_response(gate.route(routes.exact), &request.authority, response);
            // Edges of release 0.2.0, and those without a gate for the tenant, ignore the announcement.
            self.cookies.borrow().add_to(response);
        }
    }

    /// Returns this node's gate and its routes, if it has one.
    fn own<'g>(&'g self, snapshot: &'g Snapshot) -> Option<(&'g Gate, &'g MatchedRoutes)> {
        snapshot.policy.tenant(self.tenant)?.gate.as_deref().zip(self.routes.as_ref())
    }

    /// Returns the headers with the keys that the edge has enclosed in its attestation, if a content rule matches one.
    pub(super) fn headers_with_keys(&self, snapshot: &Snapshot, head: &RequestHead) -> Option<Headers> {
        let tenant = snapshot.policy.tenant(self.tenant)?;
        let gate = tenant.gate.as_deref()?;
        let is_matched = |place: &CredentialPlace| {
            let mut matched = tenant.content.iter().filter_map(|rule| rule.condition.header.as_ref());
            place.kind == PlaceKind::KeyHeader && matched.any(|header| header.name == *place.name)
        };
        gate.consumers.places().iter().any(is_matched).then(|| {
            let mut headers = head.headers.copy_with_room();
            Attestation::restore_keys(gate, &mut headers);
            headers
        })
    }
}

impl Gateway {
    /// Prepares a relayed request for a backend. Returns the authorizer's response if it rejects the request.
    pub(super) async fn apply_relayed_gate(
        &self,
        relayed: &RelayedGate,
        snapshot: &Snapshot,
        request: &mut UpstreamRequest,
        account: &mut RequestRecord,
    ) -> Result<Option<Response<PooledBody>>, Reason> {
        let tenant = relayed.tenant;
        let own = relayed.own(snapshot);
        let mut caller = None;
        match own {
            Some((gate, routes)) if relayed.must_authorize => {
                Attestation::restore_keys(gate, &mut request.headers);
                let authorized =
                    Box::pin(self.authorize_again(gate, routes, relayed.attestation, request)).await;
                caller = authorized.map_err(|denial| refusal(account, gate, &denial))?;
                gate::add_identity(gate, caller.as_ref(), &mut request.headers);
                gate::remove_api_keys(gate, caller.as_ref(), &mut request.headers);
            }
            Some((gate, _)) if relayed.attestation.is_none() => {
                gate::add_identity(gate, None, &mut request.headers);
                gate::remove_api_keys(gate, None, &mut request.headers);
            }
            Some((gate, _)) => gate::remove_reserved_headers(gate, &mut request.headers),
            None => {}
        }
        account.consumer = header_text(request, CONSUMER.name()).and_then(|name| name.parse().ok());
        relayed
            .attestation
            .into_iter()
            .for_each(|attestation| attestation.remove_with_keys(&mut request.headers));
        let Some((gate, routes)) = own else { return Ok(None) };
        let local = LocalRequest { snapshot, tenant, slot: account.slot(), cookies: &relayed.cookies };
        self.apply_last_stages(local, AppliedGate { gate, routes, caller: caller.as_ref() }, request).await
    }

    async fn authorize_again(
        &self,
        gate: &Gate,
        routes: &MatchedRoutes,
        attestation: Option<Attestation>,
        request: &UpstreamRequest,
    ) -> Result<Option<Caller>, Denial> {
        let evidence = match attestation.and_then(|attestation| attestation.verifier) {
            Some(verifier) => Evidence::Attested {
                verifier,
                subject: header_text(request, SUBJECT.name()).unwrap_or_default(),
            },
            None => Evidence::Connection(None),
        };
        let mut deadline = None;
        loop {
            match self.authorize(gate, routes, request, evidence, deadline) {
                Ok(caller) => return Ok(caller),
                Err(NotAuthorized::Denied(denial)) => return Err(denial),
                Err(NotAuthorized::AwaitsKey(wait)) => self.await_key(wait, &mut deadline).await,
            }
        }
    }
}

/// Returns the reason for a denial. The client may have a certificate that only the edge has seen; then it can try
/// again when the edge has the new document.
fn refusal(account: &mut RequestRecord, gate: &Gate, denial: &Denial) -> Reason {
    let reason = record_denial(account, gate, denial);
    let may_have_certificate =
        denial.lacks_credentials() && gate.consumers.with_certificates().next().is_some();
    if may_have_certificate { Reason::PolicySkew } else { reason }
}

fn header_text<'r>(request: &'r UpstreamRequest, name: &str) -> Option<&'r str> {
    str::from_utf8(request.headers.get(name)?).ok()
}
