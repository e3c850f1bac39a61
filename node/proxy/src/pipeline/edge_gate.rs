//! Applies a tenant's request policies at the edge: authentication, own responses, and the last changes to a response.

use std::borrow::Cow;
use std::cell::RefCell;
use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_http::headers;
use graticule_node_policy::compression::{Negotiation, forbids_transformation, restore_entity_tags};
use graticule_node_policy::gate::{
    self, Answer, Attestation, Caller, Denial, EdgeCaching, HeldCredential, PasswordCheck, RequestUrl, ask,
};
use graticule_node_policy::policy::{
    Cache, ConsumerName, DocumentVersion, Encoding, FieldClient, Gate, GateRoute, GateRule, Inherited,
    MatchedRoutes, Privacy, RequestLimits, TenantIndex,
};
use graticule_node_routing::decide::{ClientTransport, Rationale, Snapshot};
use http::StatusCode;
use http_body::Body;
use tokio::time::Instant;

use super::compression::Compressor;
use super::models::own_responses;
use super::parse::RequestFacts;
use super::regional::{AuthorizerOutcome, RegionalHead, RegionalStages};
use crate::body::RequestBody;
use crate::gateway::{
    ActivePolicy, ApiRecord, Authenticator, Evidence, Gateway, KeyWait, NotAuthorized, RequestRecord,
};
use crate::message::{Response, UpstreamRequest};
use crate::response_body::ResponseBody;

/// The state of the request policies for one request; empty if its tenant has none.
#[derive(Clone, Default)]
pub(super) struct EdgeGate(Option<Box<GateState>>);

/// A request under one version of its tenant's gate.
#[derive(Clone)]
struct GateState {
    /// Holds the gate with a count of this worker's own, so that workers do not contend for the gate's.
    active: Rc<ActivePolicy>,
    tenant: TenantIndex,
    routes: MatchedRoutes,
    /// The client, if it is authenticated.
    caller: Option<Caller>,
    /// Whether the request has passed the access rules.
    is_authorized: bool,
    /// Whether a credential has selected the tenant.
    is_selected: bool,
    /// Whether rules for fields apply under `routes`.
    has_fields: bool,
    /// Until when the request waits for the keys of an issuer.
    key_deadline: Option<Instant>,
    outcome: AuthorizerOutcome,
}

/// A gate with the results for one request.
#[derive(Debug, Clone, Copy)]
pub(super) struct AppliedGate<'g> {
    gate: &'g Gate,
    routes: &'g MatchedRoutes,
    caller: Option<&'g Caller>,
    is_selected: bool,
}

/// Why a request cannot be forwarded now.
pub(super) enum GateStop {
    Refuse(Reason),
    AwaitKey(Box<KeyWait>),
    CheckPassword(Box<PasswordCheck>),
}

impl EdgeGate {
    /// Takes over the gate of the documents that the request was routed with. Returns whether it has yet to pass the access
    /// rules of these.
    #[inline]
    pub(super) fn adopt(
        &mut self,
        gateway: &Gateway,
        snapshot: &Snapshot,
        rationale: &Rationale,
        facts: &mut RequestFacts,
        record: &mut RequestRecord,
    ) -> bool {
        let tenant =
            rationale.tenant.and_then(|index| Some((index, snapshot.policy.tenant(index)?.gate.as_deref()?)));
        let Some((tenant, gate)) = tenant.filter(|_| !rationale.is_portal) else {
            self.0 = None;
            return false;
        };
        let outdated = self.0.take_if(|state| !Arc::ptr_eq(&state.active.policy, &snapshot.policy));
        let state = self.0.get_or_insert_with(|| {
            let cookies = outdated.map_or_default(|outdated| outdated.outcome.cookies.take());
            let routes = gate.match_request(&facts.content());
            if let Some(labels) = gate.rule(&routes).and_then(|rule| rule.labels.as_ref())
                && let Some(tenant) = snapshot.policy.tenant(tenant)
            {
                record.set_labels(tenant, labels);
            }
            Box::new(GateState {
                active: gateway.snapshots.active(snapshot),
                tenant,
                has_fields: gate.has_fields(&routes),
                routes,
                caller: None,
                is_authorized: false,
                is_selected: rationale.selected_by.is_some(),
                key_deadline: None,
                outcome: AuthorizerOutcome { cookies: RefCell::new(cookies), ..AuthorizerOutcome::default() },
            })
        });
        let cookies = state.outcome.cookies.get_mut();
        if cookies.lines().is_some() {
            // A renewed cookie may have selected another content rule.
            let routes = gate.match_request(&facts.content());
            if routes != state.routes {
                state.has_fields = gate.has_fields(&routes);
                state.routes = routes;
                state.is_authorized = false;
            }
            let request = Rc::make_mut(&mut facts.request);
            cookies.renew(request.target.path(), &mut request.headers);
        }
        !state.is_authorized
    }

    /// Identifies the caller, and checks the access rules of the [adopted](Self::adopt) gate.
    #[inline]
    pub(super) fn authorize(
        &mut self,
        gateway: &Gateway,
        facts: &mut RequestFacts,
        body: &RequestBody,
        record: &mut RequestRecord,
    ) -> Result<(), GateStop> {
        let Some(state) = self.0.as_deref_mut() else { return Ok(()) };
        let tenant =
            state.active.policy.tenant(state.tenant).ok_or(GateStop::Refuse(Reason::UnknownTenant))?;
        let gate = tenant.gate.as_deref().ok_or(GateStop::Refuse(Reason::UnknownTenant))?;
        if !gate.rules.is_empty()
            && gate.has_ambiguous_slash(facts.request.target.path(), &facts.content(), &state.routes)
        {
            return Err(GateStop::Refuse(Reason::BadRequest));
        }
        if let Some(api) = gate.openapi(&state.routes) {
            record.set_api(ApiRecord::new(api, &facts.request));
        }
        let evidence = if state.is_selected {
            Evidence::Selected
        } else {
            Evidence::Connection(facts.client_certificate())
        };
        match gateway.authenticator.authorize(
            tenant,
            gate,
            &state.routes,
            &facts.request,
            evidence,
            state.key_deadline,
        ) {
            Ok(caller) => state.caller = caller,
            Err(NotAuthorized::Denied(Denial::UncheckedPassword(check))) => {
                return Err(GateStop::CheckPassword(check));
            }
            Err(NotAuthorized::Denied(denial)) => return Err(GateStop::Refuse(record.denied(gate, &denial))),
            Err(NotAuthorized::AwaitsKey(wait)) => return Err(GateStop::AwaitKey(wait)),
        }
        state.is_authorized = true;
        // Backends may merge trailers into the head.
        if gate.controls_request_headers(&state.routes) {
            body.drop_trailers();
            if !gate.consumers.certificate_headers().is_empty() {
                facts.describe_certificate(gate, state.caller.as_ref());
            }
        }
        record.consumer = self.applied().and_then(AppliedGate::consumer);
        Ok(())
    }

    /// Waits for the key that [`authorize`](Self::authorize) has missed.
    pub(super) async fn await_key(&mut self, authenticator: &Authenticator, wait: Box<KeyWait>) {
        if let Some(state) = &mut self.0 {
            authenticator.await_key(wait, &mut state.key_deadline).await;
        }
    }

    /// Returns the gate of the request's tenant, if it has one.
    pub(super) fn applied(&self) -> Option<AppliedGate<'_>> {
        let state = self.0.as_ref()?;
        let gate = state.active.policy.tenant(state.tenant)?.gate.as_deref()?;
        Some(AppliedGate {
            gate,
            routes: &state.routes,
            caller: state.caller.as_ref(),
            is_selected: state.is_selected,
        })
    }

    /// Returns whether rules for fields apply to the request or its response.
    #[inline]
    pub(super) fn has_fields(&self) -> bool {
        self.0.as_ref().is_some_and(|state| state.has_fields)
    }

    /// Returns what has identified the caller, if there is one.
    pub(super) fn credential(&self) -> Option<HeldCredential> {
        let applied = self.applied()?;
        Some(HeldCredential::new(applied.consumer()?, applied.caller?.subject.clone(), None))
    }

    pub(super) fn authorizer_outcome(&self) -> Option<&AuthorizerOutcome> {
        self.0.as_ref().map(|state| &state.outcome)
    }

    /// Returns the head for a pool of this region. Policies change a copy, which is stored in `copy`, because
    /// other attempts need the original.
    #[inline]
    pub(super) fn regional_head<'a>(
        &'a self,
        request: &'a UpstreamRequest,
        copy: &'a mut Option<UpstreamRequest>,
    ) -> RegionalHead<'a> {
        let Some((applied, outcome)) = self.applied().zip(self.authorizer_outcome()) else {
            return RegionalHead::Plain(request);
        };
        let guarded = applied.is_guarded().then_some(applied.routes);
        let stages =
            RegionalStages { route: applied.route(), rule: applied.rule(), guarded, outcome, edge: None };
        RegionalHead::Gated(copy.insert(applied.for_this_region(request)), stages)
    }

    /// Returns a response that needs no backend.
    pub(super) fn own_response(
        &self,
        answer: Answer,
        facts: &RequestFacts,
    ) -> Option<Response<ResponseBody>> {
        let mut own =
            gate::own_response(self.applied()?.gate, answer, requested_url(facts), &facts.request.headers);
        if let Some(id) = facts.request_id() {
            own.headers.append(headers::X_REQUEST_ID, id);
        }
        Some(Response::from_parts(own.status, own.headers, ResponseBody::own(own.body)))
    }

    /// Adds `WWW-Authenticate` to a refusal that is about credentials.
    pub(super) fn add_challenge(
        &self,
        reason: Reason,
        request: &UpstreamRequest,
        response: &mut Response<ResponseBody>,
    ) {
        let gate = self.applied().map(|applied| (applied.gate, applied.routes));
        if let Some(challenge) = gate::challenge(reason, gate, &request.method, &request.headers) {
            response.headers_mut().insert("www-authenticate", &*challenge);
        }
    }

    /// Applies the last stages to any response: cookies of approvals, error pages, header rules and compression.
    pub(super) fn finish(
        &self,
        gateway: &Gateway,
        facts: &RequestFacts,
        record: &mut RequestRecord,
        response: &mut Response<ResponseBody>,
    ) {
        let Some(outcome) = self.authorizer_outcome() else { return };
        let Some(applied) = self.applied() else { return };
        let request = &facts.request;
        let url = requested_url(facts);
        outcome.cookies.borrow().add_to(response.headers_mut());
        let is_for_model = applied.route().model.is_some();
        if is_for_model {
            own_responses::finish(applied.route(), facts.path(), facts.request_id(), record, response);
        }
        if let Some(body) = applied.replace_error(request, url, outcome, response) {
            record.meter_replaced(std::mem::replace(response.body_mut(), ResponseBody::own(body)));
        }
        // Before the header rules, which can replace `cache-control`.
        let compression =
            applied.gate.compression(applied.routes).filter(|_| !forbids_transformation(response.headers()));
        let (route, rule) = (applied.route(), applied.rule());
        gate::finish_response(route, rule, &request.headers, url.is_secure, response.headers_mut());
        if gate::has_templates(route, rule) {
            let locator = &gateway.snapshot().locator;
            let input = gate::TemplateInput { url, headers: &request.headers, client: facts.client, locator };
            input.fill_response(route, rule, response.headers_mut());
        }
        if route.openapi.is_some()
            && let Some(tenant) = self.0.as_ref().and_then(|state| state.active.policy.tenant(state.tenant))
            && tenant.portal_host.is_some()
        {
            gate::permit_portal(tenant, &request.headers, response.headers_mut());
        }
        // Header rules must not share what depends on the client.
        if self.has_fields() && applied.gate.has_field_exceptions(applied.routes) {
            gate::make_private(response.headers_mut());
        }
        if is_for_model {
            own_responses::expose_request_id(response.headers_mut());
        }
        if let Some(settings) = compression
            && let Some(tenant) = self.0.as_ref().and_then(|state| state.active.policy.tenant(state.tenant))
        {
            Compressor { gateway, tenant: &tenant.id, settings, record }.for_client(request, response);
        }
    }
}

impl<'g> AppliedGate<'g> {
    /// Returns the route whose tables change the request and its response.
    pub(super) fn route(self) -> &'g GateRoute {
        self.gate.route(self.routes.exact)
    }

    pub(super) fn routes(self) -> &'g MatchedRoutes {
        self.routes
    }

    /// Returns what the exceptions of rules for fields depend on.
    pub(super) fn field_client(self, snapshot: &Snapshot, address: Option<IpAddr>) -> FieldClient {
        FieldClient::of(self.gate, self.routes, self.caller, snapshot.whereabouts(address))
    }

    /// Returns the content rule whose policies apply as well.
    pub(super) fn rule(self) -> Option<&'g GateRule> {
        self.gate.rule(self.routes)
    }

    pub(super) fn limits(self, of_tenant: RequestLimits) -> RequestLimits {
        self.gate.limits(self.routes, of_tenant)
    }

    pub(super) fn cache(self) -> Option<&'g Inherited<Cache>> {
        self.gate.cache(self.routes)
    }

    /// Returns how private header rules make the response.
    pub(super) fn privacy(self) -> Privacy {
        self.gate.privacy(self.routes)
    }

    pub(super) fn is_cached_after_guards(self) -> bool {
        self.gate.is_cached_after_guards(self.routes)
    }

    pub(super) fn is_guarded(self) -> bool {
        self.gate.is_guarded(self.routes)
    }

    /// Returns the request as the cache sees it. It is copied only if identifying it changes something.
    pub(super) fn for_cache(self, request: &UpstreamRequest) -> Cow<'_, UpstreamRequest> {
        let has = |name: &str| request.headers.contains(name);
        let is_changed = self.caller.is_some()
            || has(gate::CONSUMER.name())
            || has(gate::SUBJECT.name())
            || self.gate.reserved_headers.iter().any(|name| has(name))
            || self.route().compression.is_some() && (has("if-none-match") || has("if-range"));
        if is_changed { Cow::Owned(self.identified(request)) } else { Cow::Borrowed(request) }
    }

    /// Returns the models that the caller may use, unless it may use all.
    pub(super) fn consumer_models(self) -> Option<&'g [Box<str>]> {
        self.gate.consumers.all()[self.caller?.consumer].models.as_deref()
    }

    /// Returns the subject of the caller's token or certificate.
    pub(super) fn subject(self) -> Option<&'g str> {
        self.caller?.subject.as_deref()
    }

    /// Returns the name of the caller's consumer.
    fn consumer(self) -> Option<ConsumerName> {
        self.caller.map(|caller| self.gate.consumers.all()[caller.consumer].name.clone())
    }

    /// Returns a copy of the request with the caller's identity. The original stays as it is, for other attempts.
    fn identified(self, request: &UpstreamRequest) -> UpstreamRequest {
        let mut request = request.clone();
        gate::add_identity(self.gate, self.caller, &mut request.headers);
        // A write may have the tag of a response from another route, or from before a change of the document.
        if self.route().compression.is_some() || !request.method.is_safe() {
            restore_entity_tags(&mut request.headers);
        }
        request
    }

    /// Returns the request as `in_region` receives it.
    fn for_this_region(self, request: &UpstreamRequest) -> UpstreamRequest {
        let mut request = self.identified(request);
        gate::remove_api_keys(self.gate, self.caller, &mut request.headers);
        request
    }

    /// Returns the request as the serving node receives it.
    pub(super) fn for_tunnel(
        self,
        request: &UpstreamRequest,
        plan_version: Option<DocumentVersion>,
        caching: Option<EdgeCaching>,
    ) -> UpstreamRequest {
        let mut request = self.identified(request);
        let mut attestation = Attestation::of(self.gate, self.routes, self.caller, &request.headers);
        attestation.is_selected = self.is_selected;
        attestation.plan_version = plan_version;
        attestation.caching = caching;
        attestation.encoding = self.expected_encoding(&request);
        attestation.write(&mut request.headers);
        self.gate.attest_rule(self.routes, &mut request.headers);
        Attestation::enclose_keys(self.gate, &mut request.headers);
        request
    }

    /// Returns the encoding that the client gets for a response which can be compressed.
    fn expected_encoding(self, request: &UpstreamRequest) -> Option<Encoding> {
        let settings = self.gate.compression(self.routes)?;
        // A header rule may add `no-transform` to protect a secret, whose length must not show in a tunnel either.
        let tables = std::iter::once(self.route()).chain(self.rule().map(|rule| &rule.tables));
        let mut header_rules = tables.filter_map(|tables| tables.response_headers.as_ref());
        if header_rules.any(|rules| forbids_transformation(&rules.table.lines)) {
            return None;
        }
        Negotiation::new(settings, &request.headers).encoding()
    }

    /// Adapts the head of an error response that browsers get a page or a redirect for, and returns the new body.
    fn replace_error(
        self,
        request: &UpstreamRequest,
        url: RequestUrl<'_>,
        outcome: &AuthorizerOutcome,
        response: &mut Response<ResponseBody>,
    ) -> Option<Bytes> {
        let status = response.status();
        if outcome.is_rejected.get() {
            let rejecting = if outcome.is_by_second.get() {
                self.gate.second_ask(self.routes)
            } else {
                self.gate.ask(self.routes)
            };
            if status == StatusCode::UNAUTHORIZED
                && let Some(sign_in) = rejecting.and_then(|ask| ask.sign_in.as_deref())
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

fn requested_url(facts: &RequestFacts) -> RequestUrl<'_> {
    let is_secure = facts.transport() != ClientTransport::Cleartext;
    RequestUrl { is_secure, authority: &facts.request.authority, target: &facts.request.target }
}
