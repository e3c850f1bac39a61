//! Applies a tenant's gate to a relayed request. Of the documents of the two nodes, the newer one decides about access.

use std::borrow::Cow;
use std::cell::RefCell;
use std::cmp::Ordering;
use std::net::IpAddr;
use std::rc::Rc;

use graticule_gossip_core::RegionName;
use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use graticule_node_mesh::framing::RequestHead;
use graticule_node_policy::gate::{
    self, Attestation, AttestedModels, AttestedProviders, CONSUMER, Caller, Denial, EdgeCaching,
    HeldCredential, SUBJECT, Secrets, must_authorize_again,
};
use graticule_node_policy::policy::{
    ClientCountry, Compression, Content, CredentialPlace, DocumentVersion, Encoding, FieldClient, Gate,
    MatchedRoutes, PlaceKind, Tenant, TenantIndex, Waf,
};
use graticule_node_routing::decide::{RelayedRequest, Snapshot};

use crate::gateway::{ApiRecord, Authenticator, Evidence, NotAuthorized, RequestRecord};
use crate::informational::InformationalSender;
use crate::message::UpstreamRequest;
use crate::pipeline::regional::{AuthorizerOutcome, CacheDuty, RegionalHead, RegionalStages};
use crate::pipeline::responses;

/// What the serving node has to do for a request of which it or the edge has a gate.
#[derive(Debug)]
pub(super) struct RelayedGate {
    tenant: TenantIndex,
    attestation: Option<Attestation>,
    /// The routes of this node's gate, if it has one.
    routes: Option<MatchedRoutes>,
    /// How this node's document compares with that of the edge.
    version: Ordering,
    edge_version: DocumentVersion,
    must_authorize: bool,
    /// Whether this node calls an external authorizer.
    has_authorizer: bool,
    /// Whether this node calls an authorizer or a firewall.
    is_guarded: bool,
    outcome: AuthorizerOutcome,
    /// The providers that the edge permits, if the request is for a model.
    providers: Option<AttestedProviders>,
    /// The models that the edge permits the consumer, if the request is for one.
    models: Option<Box<AttestedModels>>,
    /// The headers with the client's credentials, if this node caches the request.
    presented: Option<Headers>,
    /// What is known about the client, if this node applies rules for fields.
    field_client: Option<Box<RefCell<FieldClient>>>,
}

impl RelayedGate {
    /// Returns `None` if neither node has a gate for the tenant.
    #[inline]
    pub(super) fn of(
        snapshot: &Snapshot,
        index: TenantIndex,
        head: &RequestHead,
        request: &RelayedRequest<'_>,
        client: Option<IpAddr>,
        edge: &RegionName,
    ) -> Result<Option<Box<Self>>, Reason> {
        let tenant = snapshot.policy.tenant(index).ok_or(Reason::PolicySkew)?;
        let gate = tenant.gate.as_deref();
        let attestation = Attestation::read(&head.headers);
        if gate.is_none() && attestation.is_none() {
            return Ok(None);
        }
        let routes = gate.map(|gate| {
            gate.unambiguous_request(&request.content, request.alternatives).ok_or(Reason::PolicySkew)
        });
        let routes = routes.transpose()?;
        let own = gate.zip(routes.as_ref());
        let plan =
            attestation.map(|attestation| attestation.compare_plan(snapshot.policy.plan_version(tenant)));
        let version = tenant.version.0.cmp(&head.tenant_version).then(plan.unwrap_or(Ordering::Equal));
        let mut must_authorize = must_authorize_again(attestation, version, own)?;
        if let Some((gate, routes)) = own
            && gate.has_other_rules_than_edge(&head.headers)
        {
            must_authorize |= gate::screen_unattested(gate, routes, client, &snapshot.feeds)?;
        }
        let is_guarded = own.is_some_and(|(gate, routes)| gate.is_guarded(routes));
        let has_authorizer = is_guarded && own.is_some_and(|(gate, routes)| gate.ask(routes).is_some());
        let calls_providers = own.is_some_and(|(gate, routes)| gate.route(routes.exact).model.is_some());
        let mut providers = None;
        let mut models = None;
        if calls_providers || version == Ordering::Less {
            providers = AttestedProviders::read(&head.headers);
            if providers.is_some() != calls_providers {
                return Err(Reason::PolicySkew);
            }
            models = calls_providers.then(|| Box::new(AttestedModels::read(&head.headers, version)));
        }
        let has_fields = own.is_some_and(|(gate, routes)| gate.has_fields(routes));
        Ok(Some(Box::new(Self {
            tenant: index,
            attestation,
            routes,
            version,
            edge_version: DocumentVersion(head.tenant_version),
            must_authorize,
            has_authorizer,
            is_guarded,
            outcome: AuthorizerOutcome::default(),
            providers,
            models,
            presented: None,
            field_client: has_fields.then(|| Box::new(RefCell::new(field_client(snapshot, head, edge)))),
        })))
    }

    pub(super) fn attested_providers(&self) -> Option<&AttestedProviders> {
        self.providers.as_ref()
    }

    pub(super) fn attested_models(&self) -> Option<&AttestedModels> {
        self.models.as_deref()
    }

    /// Returns the routes and the client of an authenticated request, if rules for fields apply.
    #[inline]
    pub(super) fn fields(&self, record: &RequestRecord) -> Option<(&MatchedRoutes, FieldClient)> {
        let mut client = self.field_client.as_ref()?.take();
        client.consumer.clone_from(&record.consumer);
        Some((self.routes.as_ref()?, client))
    }

    pub(super) fn has_authorizer(&self) -> bool {
        self.has_authorizer
    }

    pub(super) fn waf<'g>(&'g self, snapshot: &'g Snapshot) -> Option<Cow<'g, Waf>> {
        let (gate, routes) = self.is_guarded.then(|| self.own(snapshot))??;
        gate.waf(routes)
    }

    /// Returns what the cache of this node does for the request, if anything.
    pub(super) fn cache_duty(&self, snapshot: &Snapshot, content: &Content<'_>) -> Option<CacheDuty> {
        let (gate, routes) = self.own(snapshot)?;
        gate.cache(routes)?;
        // The cache could not tell callers apart by keys that only the edge's document has a place for.
        let has_unknown_keys =
            self.version == Ordering::Less && Attestation::has_unknown_keys(gate, content.headers);
        if self.edge_caching().is_some() || has_unknown_keys {
            return (!content.method.is_safe()).then_some(CacheDuty::Invalidate);
        }
        let content_rule = snapshot.policy.tenant(self.tenant)?.content_rule(content);
        Some(CacheDuty::Serve { content_rule, privacy: gate.privacy(routes) })
    }

    /// Keeps the client's credentials for the cache, because [`authenticate`](Self::authenticate) removes them.
    pub(super) fn keep_presented(&mut self, snapshot: &Snapshot, head: &RequestHead) {
        let mut headers = head.headers.copy_with_room();
        if let Some((gate, _)) = self.own(snapshot) {
            Attestation::restore_keys(gate, &mut headers);
        }
        self.presented = Some(headers);
    }

    pub(super) fn presented(&self) -> Option<&Headers> {
        self.presented.as_ref()
    }

    pub(super) fn controls_request_headers(&self, snapshot: &Snapshot) -> bool {
        self.own(snapshot).is_some_and(|(gate, routes)| gate.controls_request_headers(routes))
    }

    /// Returns the encoding that the edge has asked for, with this node's settings. So both documents must permit compression.
    pub(super) fn compression<'g>(&'g self, snapshot: &'g Snapshot) -> Option<(Encoding, &'g Compression)> {
        let encoding = self.attestation?.encoding?;
        let (gate, routes) = self.own(snapshot)?;
        Some((encoding, gate.compression(routes)?))
    }

    fn edge_caching(&self) -> Option<EdgeCaching> {
        self.attestation?.caching
    }

    /// Authorizes the request again if the edge's attestation is not enough, and replaces that by the caller's identity.
    pub(super) async fn authenticate(
        &self,
        authenticator: &Authenticator,
        snapshot: &Snapshot,
        request: &mut UpstreamRequest,
        record: &mut RequestRecord,
    ) -> Result<(), Reason> {
        if let Some((gate, routes)) = self.own(snapshot) {
            if let Some(api) = gate.openapi(routes) {
                record.set_api(ApiRecord::new(api, request));
            }
            if let Some(labels) = gate.rule(routes).and_then(|rule| rule.labels.as_ref())
                && let Some(tenant) = snapshot.policy.tenant(self.tenant)
            {
                record.set_labels(tenant, labels);
            }
        }
        // The keys are removed below.
        let may_have_key = self.must_authorize || self.attestation.is_some_and(Attestation::may_have_key);
        let secrets =
            may_have_key.then(|| Secrets::of(self.own(snapshot).map(|(gate, _)| gate), &request.headers));
        let tenant = snapshot.policy.tenant(self.tenant).ok_or(Reason::PolicySkew)?;
        if let Some((secrets, gate)) = secrets.as_ref().zip(tenant.gate.as_deref()) {
            // An edge outside the tenant's regions keeps no record of the use.
            let has_tokens = gate.consumers.with_tokens().next().is_some();
            for key in secrets.each().filter(|secret| !has_tokens || secret.len() < TOKEN_BYTES_MIN) {
                authenticator.use_key(tenant, gate, key);
            }
        }
        match self.own(snapshot) {
            Some((gate, routes)) if self.must_authorize => {
                Attestation::restore_keys(gate, &mut request.headers);
                let authorizing =
                    authorize_again(authenticator, tenant, gate, routes, self.attestation, request);
                // Boxed, because it would enlarge the future of every request.
                let caller = Box::pin(authorizing).await.map_err(|denial| refusal(record, gate, &denial))?;
                // The edge's document may lack the consumer's pin.
                if let Some(pin) = caller.as_ref().and_then(|caller| caller.pin(gate)) {
                    if !tenant.pin_permits(Some(pin), snapshot.here.region) {
                        record.pin = Some(pin.into());
                        return Err(Reason::PolicySkew);
                    }
                    record.pin.get_or_insert_with(|| pin.into());
                }
                if let Some(client) = &self.field_client {
                    client.borrow_mut().identify(gate, routes, caller.as_ref());
                }
                let consumer = caller.as_ref().map(|caller| caller.consumer);
                gate.consumers.clear_certificate_headers(consumer, &mut request.headers);
                gate::add_identity(gate, caller.as_ref(), &mut request.headers);
                gate::remove_api_keys(gate, caller.as_ref(), &mut request.headers);
            }
            Some((gate, _)) if self.attestation.is_none() => {
                gate.consumers.clear_certificate_headers(None, &mut request.headers);
                gate::add_identity(gate, None, &mut request.headers);
                gate::remove_api_keys(gate, None, &mut request.headers);
            }
            Some((gate, _)) => gate::remove_reserved_headers(gate, &mut request.headers),
            // The newer document has no consumer that could have this credential.
            None if self.must_authorize
                && self.attestation.is_some_and(|attestation| attestation.is_selected) =>
            {
                return Err(Reason::ConsumerUnknown);
            }
            None => {}
        }
        if self.edge_caching() == Some(EdgeCaching::InBackground) {
            record.exclude_from_usage();
        }
        record.consumer = header_text(request, CONSUMER.name()).and_then(|name| name.parse().ok());
        if let Some(consumer) = record.consumer.clone() {
            let subject = header_text(request, SUBJECT.name()).map(Rc::from);
            let mut credential = HeldCredential::new(consumer, subject, Some(self.edge_version));
            credential.secrets = secrets.unwrap_or_default();
            record.slot().add_terms(|terms| terms.credential = Some(credential));
        }
        if let Some(attestation) = self.attestation {
            attestation.remove_with_keys(&mut request.headers);
        }
        Ok(())
    }

    /// Returns the head for a pool of this region. `edge` carries informational responses to the edge.
    pub(super) fn regional_head<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        request: &'a mut UpstreamRequest,
        edge: Option<&'a InformationalSender>,
    ) -> RegionalHead<'a> {
        let Some((gate, routes)) = self.own(snapshot) else { return RegionalHead::Plain(request) };
        let route = gate.route(routes.exact);
        RegionalHead::Gated(
            request,
            RegionalStages {
                route,
                rule: gate.rule(routes),
                guarded: self.is_guarded.then_some(routes),
                outcome: &self.outcome,
                edge,
            },
        )
    }

    /// Prepares the headers of a response for the edge.
    pub(super) fn finish(&self, snapshot: &Snapshot, has_consumer: bool, response: &mut Headers) {
        if let Some(edge) = self.attestation.filter(|edge| edge.caching.is_some()) {
            // The edge would share what only this node knows to be personal, or keep what outdated rules have made.
            let is_cached_here = (self.is_guarded || self.field_client.is_some())
                && self.own(snapshot).is_some_and(|(gate, routes)| gate.is_cached_after_guards(routes));
            let is_personal = is_cached_here || has_consumer && edge.verifier.is_none();
            if is_personal || self.version == Ordering::Less {
                responses::mark_as_skewed(response);
            }
        }
        if self.outcome.is_rejected.get() {
            responses::mark_as_rejection(response, self.outcome.is_by_second.get());
        } else {
            // An edge without a gate for the tenant ignores the cookies that were sent ahead.
            self.outcome.cookies.borrow().add_to(response);
            self.outcome.add_pin_to(response);
        }
    }

    /// Returns this node's gate and its routes, if it has one.
    fn own<'g>(&'g self, snapshot: &'g Snapshot) -> Option<(&'g Gate, &'g MatchedRoutes)> {
        snapshot.policy.tenant(self.tenant)?.gate.as_deref().zip(self.routes.as_ref())
    }

    /// Returns the headers with what content rules match but a tunnel carries elsewhere, if there is any such: the host,
    /// and the keys that the edge has enclosed in its attestation.
    #[inline]
    pub(super) fn headers_for_rules(tenant: &Tenant, head: &RequestHead) -> Option<Headers> {
        if tenant.content.is_empty() {
            return None;
        }
        let is_matched = |place: &CredentialPlace| {
            place.kind == PlaceKind::KeyHeader && tenant.content.depends_on_header(&place.name)
        };
        let with_keys = tenant.gate.as_deref().filter(|gate| gate.consumers.places().iter().any(is_matched));
        (with_keys.is_some() || tenant.content.depends_on_host()).then(|| {
            let mut headers = head.headers.copy_with_room();
            headers.insert("host", head.authority.as_str());
            if let Some(gate) = with_keys {
                Attestation::restore_keys(gate, &mut headers);
            }
            headers
        })
    }
}

/// An edge without the rules tells the client's country only if residency depends on it.
#[inline(never)]
fn field_client(snapshot: &Snapshot, head: &RequestHead, edge: &RegionName) -> FieldClient {
    let mut client = FieldClient::attested(&head.headers).unwrap_or_default();
    if let ClientCountry::Known(country) = head.client {
        client.country.get_or_insert(country);
    }
    let fleet = &snapshot.policy.fleet;
    client.edge =
        fleet.region_by_name(edge).and_then(|index| fleet.region(index)).map(|region| region.country);
    client
}

/// Longer credentials of a tenant with issuers are taken for tokens, whose digest would cost each request too much.
const TOKEN_BYTES_MIN: usize = 128;

async fn authorize_again(
    authenticator: &Authenticator,
    tenant: &Tenant,
    gate: &Gate,
    routes: &MatchedRoutes,
    attestation: Option<Attestation>,
    request: &UpstreamRequest,
) -> Result<Option<Caller>, Denial> {
    let is_selected = attestation.is_some_and(|attestation| attestation.is_selected);
    let evidence = match attestation.and_then(|attestation| attestation.verifier) {
        Some(verifier) => Evidence::Attested {
            verifier,
            subject: header_text(request, SUBJECT.name()).unwrap_or_default(),
            is_selected,
        },
        None => Evidence::Connection(None),
    };
    let mut deadline = None;
    loop {
        match authenticator.authorize(tenant, gate, routes, request, evidence, deadline) {
            Ok(caller) => return Ok(caller),
            // The edge has refused most guesses, so clients need not take turns.
            Err(NotAuthorized::Denied(Denial::UncheckedPassword(check))) => {
                // Boxed, because it would enlarge the future of every request.
                let checking = Box::pin(authenticator.check_password(&tenant.id, None, check.clone()));
                checking.await.map_err(|_| Denial::UncheckedPassword(check))?;
            }
            Err(NotAuthorized::Denied(denial)) => return Err(denial),
            Err(NotAuthorized::AwaitsKey(wait)) => authenticator.await_key(wait, &mut deadline).await,
        }
    }
}

/// Returns the reason for a denial. The client may have a certificate that only the edge has seen; then it can try
/// again when the edge has the new document.
fn refusal(record: &mut RequestRecord, gate: &Gate, denial: &Denial) -> Reason {
    let reason = record.denied(gate, denial);
    let may_have_certificate =
        denial.lacks_credentials() && gate.consumers.with_certificates().next().is_some();
    if may_have_certificate { Reason::PolicySkew } else { reason }
}

fn header_text<'r>(request: &'r UpstreamRequest, name: &str) -> Option<&'r str> {
    str::from_utf8(request.headers.get(name)?).ok()
}
