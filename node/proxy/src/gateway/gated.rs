//! The state of a request whose tenant has request policies, and the stages that change heads.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_policy::compression::restore_entity_tags;
use graticule_node_policy::gate::ask::{self, ApprovalCookies};
use graticule_node_policy::gate::{self, Attestation, Caller, Denial, RequestUrl};
use graticule_node_policy::policy::{ConsumerName, Gate, GateRoute, MatchedRoutes, Tenant, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use http::StatusCode;
use http_body::Body;
use tokio::time::Instant;

use super::ActivePolicy;
use super::account::RequestRecord;
use crate::message::{Response, UpstreamRequest};
use crate::response_body::ResponseBody;

/// A request at the edge, under one version of its tenant's gate.
#[derive(Debug)]
pub(super) struct GatedRequest {
    /// Holds the gate with a count of this worker's own, so that workers do not contend for the gate's.
    active: Rc<ActivePolicy>,
    tenant: TenantIndex,
    pub(super) routes: MatchedRoutes,
    /// The client, if it is authenticated.
    pub(super) caller: Option<Caller>,
    /// Whether the request has passed the access rules.
    pub(super) is_authorized: bool,
    /// Until when the request waits for the keys of an issuer.
    pub(super) key_deadline: Option<Instant>,
    /// The cookies that authorizers have set in all attempts.
    pub(super) cookies: RefCell<ApprovalCookies>,
    /// Whether the response is that of an authorizer, which has rejected the request.
    pub(super) is_rejected: Cell<bool>,
}

/// A gate with the results for one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct AppliedGate<'g> {
    pub(super) gate: &'g Gate,
    pub(super) routes: &'g MatchedRoutes,
    pub(super) caller: Option<&'g Caller>,
}

impl GatedRequest {
    pub(super) fn new(
        active: Rc<ActivePolicy>,
        tenant: TenantIndex,
        routes: MatchedRoutes,
        cookies: ApprovalCookies,
    ) -> Self {
        Self {
            active,
            tenant,
            routes,
            caller: None,
            is_authorized: false,
            key_deadline: None,
            cookies: RefCell::new(cookies),
            is_rejected: Cell::new(false),
        }
    }

    /// Returns whether it was created under the documents of this snapshot.
    pub(super) fn is_current(&self, snapshot: &Snapshot) -> bool {
        Arc::ptr_eq(&self.active.policy, &snapshot.policy)
    }

    pub(super) fn applied(&self) -> Option<AppliedGate<'_>> {
        let tenant: &Tenant = self.active.policy.tenant(self.tenant)?;
        Some(AppliedGate {
            gate: tenant.gate.as_deref()?,
            routes: &self.routes,
            caller: self.caller.as_ref(),
        })
    }
}

impl<'g> AppliedGate<'g> {
    /// Returns the route whose tables change the request and its response.
    pub(super) fn route(self) -> &'g GateRoute {
        self.gate.route(self.routes.exact)
    }

    /// Returns the name of the caller's consumer.
    pub(super) fn consumer(self) -> Option<ConsumerName> {
        self.caller.map(|caller| self.gate.consumers.all()[caller.consumer].name.clone())
    }

    /// Returns a copy of the request with the caller's identity. The original stays as it is, for other attempts.
    fn identified(self, request: &UpstreamRequest) -> UpstreamRequest {
        let UpstreamRequest { method, target, authority, headers, is_upgrade, upgrade_body } = request;
        let mut headers = headers.copy_with_room();
        gate::add_identity(self.gate, self.caller, &mut headers);
        // A write may have the tag of a response from another route, or from before a change of the document.
        if self.route().compression.is_some() || !method.is_safe() {
            restore_entity_tags(&mut headers);
        }
        let method = method.clone();
        let target = target.clone();
        let authority = authority.clone();
        UpstreamRequest {
            method,
            target,
            authority,
            headers,
            is_upgrade: *is_upgrade,
            upgrade_body: upgrade_body.clone(),
        }
    }

    /// Returns the request as the last stages on this node receive it.
    pub(super) fn for_this_region(self, request: &UpstreamRequest) -> UpstreamRequest {
        let mut request = self.identified(request);
        gate::remove_api_keys(self.gate, self.caller, &mut request.headers);
        request
    }

    /// Returns the request as the serving node receives it.
    pub(super) fn for_tunnel(self, request: &UpstreamRequest) -> UpstreamRequest {
        let mut request = self.identified(request);
        Attestation::of(self.gate, self.routes, self.caller, &request.headers).write(&mut request.headers);
        Attestation::enclose_keys(self.gate, &mut request.headers);
        request
    }

    /// Adapts the head of an error response that browsers get a page or a redirect for, and returns the new body.
    /// `is_rejected` says whether the response is an authorizer's.
    pub(super) fn replace_error(
        self,
        request: &UpstreamRequest,
        url: RequestUrl<'_>,
        is_rejected: bool,
        response: &mut Response<ResponseBody>,
    ) -> Option<Bytes> {
        let status = response.status();
        if is_rejected {
            if status == StatusCode::UNAUTHORIZED
                && let Some(sign_in) = self.gate.ask(self.routes).and_then(|ask| ask.sign_in.as_deref())
                && let Some(redirect) = ask::redirect_to_sign_in(
                    sign_in,
                    &request.method,
                    url,
                    &request.headers,
                    response.headers_mut(),
                )
            {
                *response.status_mut() = redirect;
                return Some(Bytes::new());
            }
            // The body may be a form to sign in.
            if !response.body().is_end_stream() {
                return None;
            }
        }
        gate::error_page(self.route(), &request.headers, status, response.headers_mut())
    }
}

/// Records why a request is not authorized, and returns the reason for its refusal.
pub(super) fn record_denial(account: &mut RequestRecord, gate: &Gate, denial: &Denial) -> Reason {
    account.consumer = denial.consumer().map(|at| gate.consumers.all()[at].name.clone());
    account.consumer_fault = denial.fault();
    denial.reason()
}
