//! Sends a client's request to another node.

use std::cell::Cell;
use std::rc::Rc;

use graticule_node_atomics::PeerId;
use graticule_node_base::{Reason, RegionIndex};
use graticule_node_http::headers::{Headers, tenant_header};
use graticule_node_mesh::framing::{BodyLength, RequestHeadRef};
use graticule_node_policy::gate::{AttestedModels, AttestedProviders};
use graticule_node_policy::policy::{ClientCountry, Tenant};
use graticule_node_routing::decide::{Rationale, Snapshot, peers};
use graticule_node_routing::providers::ProviderRules;
use graticule_node_routing::retry::Failure;

use crate::body::RequestBody;
use crate::gateway::{Gateway, Slot};
use crate::informational::InformationalSender;
use crate::message::UpstreamRequest;
use crate::pipeline::edge_gate::{AppliedGate, EdgeGate};
use crate::pipeline::edge_request::Caching;
use crate::pipeline::failover::Failover;
use crate::pipeline::parse::RequestFacts;
use crate::pipeline::{AttemptResult, compression, idempotency, portal, responses, serving_pin, spill};
use crate::relay::{self, Tunnel, TunnelRequest};
use crate::response_body::ResponseBody;

/// The parts of a request that one attempt through a tunnel needs.
pub(super) struct RelayAttempt<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) facts: &'a mut RequestFacts,
    pub(super) body: &'a mut RequestBody,
    pub(super) failover: &'a mut Failover,
    pub(super) gate: &'a EdgeGate,
    pub(super) slot: &'a Slot,
    pub(super) caching: Caching,
    /// Whether the request is a repeat of one that another node has counted as usage.
    pub(super) is_already_counted: bool,
}

impl RelayAttempt<'_> {
    /// Sends the request to a node of `region`.
    pub(super) async fn send(
        mut self,
        snapshot: &Snapshot,
        rationale: &Rationale,
        region: RegionIndex,
        informational: Option<&InformationalSender>,
    ) -> AttemptResult {
        let tenant = rationale.tenant.and_then(|tenant| snapshot.policy.tenant(tenant));
        let tenant = tenant.ok_or(Failure::not_sent(Reason::UnknownTenant))?;
        let gateway = self.gateway;
        let no_node = Failure::not_sent(Reason::NoCompliantRegion);
        let peer = self.choose_peer(snapshot, tenant, region, rationale.is_portal).ok_or(no_node)?;
        if region == snapshot.here.region {
            // Boxed, because it would enlarge the future of every request.
            Box::pin(gateway.tunnels.await_neighbour(&gateway.shared, peer)).await;
        }
        let tunnel = gateway.tunnels.get(peer).ok_or(no_node)?;
        if self.facts.request.headers.has_spellings() && !tenant.preserves_header_case() {
            Rc::make_mut(&mut self.facts.request).headers.forget_spellings();
        }
        self.failover.add_tried_peer(peer);
        let is_for_model = self.is_for_model();
        self.keep_body(tenant, region, rationale.is_portal);
        self.report_use(&tunnel, region);
        if tunnel.is_unconfirmed() && !self.survives_dead_peer() {
            // Boxed, because it would enlarge the future of every request.
            Box::pin(self.confirm(&tunnel, tenant, region)).await?;
        }
        if !tunnel.is_connected() {
            let may_leave = || self.may_leave(tenant, region);
            // Boxed, because it would enlarge the future of every request.
            let session = Box::pin(relay::session(&tunnel, may_leave, gateway.settings.open_timeout)).await;
            session.map_err(|failure| self.handle_failure(failure, peer, tenant, region))?;
        }
        let mut attested = self.gate.applied().map(|gate| {
            let caching = self.caching.attested();
            let mut request =
                gate.for_tunnel(&self.facts.request, snapshot.policy.plan_version(tenant), caching);
            self.attest_field_client(snapshot, &mut request.headers);
            if is_for_model {
                self.attest_model_rules(snapshot, tenant, rationale.client, &mut request.headers);
            }
            request
        });
        if tenant.is_life_written
            && let Some(life) = tenant.life.name()
        {
            let request = attested.get_or_insert_with(|| UpstreamRequest::clone(&self.facts.request));
            tenant_header::add_life(&mut request.headers, life);
        }
        if self.has_announcements(rationale) {
            self.announce(rationale, &mut attested);
        }
        let mut head = self.tunnel_head(snapshot, tenant, rationale.client);
        if let Some(attested) = &attested {
            head.headers = &attested.headers;
        }
        let outcome = self.gate.authorizer_outcome();
        let is_unanswered = Cell::new(false);
        let spends_code = rationale.is_portal && portal::spends_code(&self.facts.request);
        let request = TunnelRequest {
            head,
            body: &*self.body,
            may_leave: || !spends_code && self.may_leave(tenant, region),
            works_once: spends_code && self.facts.request.method.is_safe(),
            is_unanswered: &is_unanswered,
            open_timeout: gateway.settings.open_timeout,
            client: self.slot.client(),
            informational,
            cookies: outcome.map(|outcome| &outcome.cookies),
        };
        let result =
            relay::send(&gateway.world, &tunnel, request, |at| gateway.shared.peers.suspect(peer, at)).await;
        let response = result.map_err(|failure| {
            if is_unanswered.get() {
                self.failover.note_doubt(failure.reason);
            }
            self.handle_failure(failure, peer, tenant, region)
        })?;
        self.body.stop_keeping_after(response.headers());
        if is_for_model && let Some(marked) = responses::marked_provider(response.headers()) {
            self.slot.add_terms(|terms| {
                let model = marked.model.as_deref();
                if terms.providers.iter().any(|attested| attested.includes(&marked.provider, model)) {
                    terms.providers = vec![marked];
                }
            });
        }
        let mut response = response.map(|body| ResponseBody::tunnel(Box::into_pin(body)));
        if outcome.is_some() {
            compression::from_tunnel(&mut response);
        }
        if let Some(outcome) = outcome
            && responses::is_marked_as_rejection(response.headers())
        {
            outcome.is_rejected.set(true);
            outcome.is_by_second.set(responses::is_marked_as_second_rejection(response.headers()));
        }
        Ok(response)
    }

    #[inline]
    fn has_announcements(&self, rationale: &Rationale) -> bool {
        self.facts.request.is_deduplicated
            || rationale.is_portal
            || rationale.placement().is_guest()
            || self.facts.listener.is_some()
            || self.facts.pin_name().is_some()
    }

    /// Tells the peer that the request is for the portal, that this node relies on its `Idempotency-Key`, that it is
    /// spilled or fails over, its listener, or its pin.
    #[cold]
    fn announce(&self, rationale: &Rationale, outgoing: &mut Option<UpstreamRequest>) {
        let request = outgoing.get_or_insert_with(|| UpstreamRequest::clone(&self.facts.request));
        if rationale.is_portal {
            portal::announce(&mut request.headers);
        } else if self.facts.request.is_deduplicated {
            idempotency::announce(&mut request.headers);
        }
        if let Some(listener) = &self.facts.listener {
            tenant_header::add_listener(&mut request.headers, listener.as_str());
        }
        if let Some(pin) = self.facts.pin_name() {
            serving_pin::announce(&mut request.headers, pin);
        }
        if rationale.placement().is_guest() {
            spill::announce(&mut request.headers, rationale.placement());
        }
        if self.is_already_counted {
            spill::announce_counted(&mut request.headers);
        }
    }

    /// Tells the peer what the exceptions of rules for fields depend on, if the request has such rules.
    #[inline]
    fn attest_field_client(&self, snapshot: &Snapshot, headers: &mut Headers) {
        if self.gate.has_fields()
            && let Some(gate) = self.gate.applied()
        {
            gate.field_client(snapshot, self.facts.client).attest(headers);
        }
    }

    /// Tells the peer which providers and models this node's documents permit.
    #[inline(never)]
    fn attest_model_rules(
        &self,
        snapshot: &Snapshot,
        tenant: &Tenant,
        client: ClientCountry,
        headers: &mut Headers,
    ) {
        let rules = ProviderRules::of(&snapshot.policy.fleet, tenant, self.facts.path(), client)
            .with_pin(self.facts.pin_name());
        let permitted = rules.venues().map(|(provider, venue)| (provider, venue.model.as_deref()));
        AttestedProviders::write(permitted, headers);
        if let Some(aliases) = self.gate.applied().and_then(AppliedGate::consumer_models) {
            AttestedModels::write(aliases, headers);
        }
        let names = rules.venues().map(|(_, venue)| venue.clone());
        self.slot.add_terms(|terms| terms.providers = names.collect());
    }

    /// Returns whether another node of `region`, or another region, could serve the request.
    fn may_leave(&self, tenant: &Tenant, region: RegionIndex) -> bool {
        self.failover.has_other_node(self.gateway, tenant, region)
            || self.failover.has_other_region(self.gateway, self.facts, region)
    }

    /// Tells the control runtime now and then which region is used, and which would be next.
    #[inline]
    fn report_use(&self, tunnel: &Tunnel, region: RegionIndex) {
        if tunnel.report_use(&self.gateway.shared.peers) {
            self.failover.report_next_region(self.gateway, self.facts, region);
        }
    }

    /// Waits until a peer that was probed rarely has shown that it is alive.
    async fn confirm(
        &mut self,
        tunnel: &Tunnel,
        tenant: &Tenant,
        region: RegionIndex,
    ) -> Result<(), Failure> {
        if tunnel.until_confirmed(&*self.gateway.world.clock, || self.may_leave(tenant, region)).await {
            return Ok(());
        }
        Err(self.handle_failure(Failure::not_sent(Reason::TunnelTimeout), tunnel.target.id, tenant, region))
    }

    /// Returns whether the request can certainly be sent again after it was written to a dead peer.
    fn survives_dead_peer(&self) -> bool {
        self.facts.request.method.is_idempotent() && self.body.is_empty()
    }

    /// Keeps the body for another attempt, in case the peer reports that no backend has seen it.
    fn keep_body(&self, tenant: &Tenant, region: RegionIndex, is_portal: bool) {
        if self.body.is_empty() || self.facts.request.is_upgrade {
            return;
        }
        // Only the body shows whether the peer has a usable provider, and a peer may give up a request that waits.
        if self.is_for_model() || is_portal || tenant.waits_for_backends_in(region) {
            self.gateway.buffers.keep(self.body, &tenant.id);
        } else {
            self.gateway.buffers.keep_unread(self.body, &tenant.id);
        }
    }

    fn is_for_model(&self) -> bool {
        self.gate.applied().is_some_and(|gate| gate.route().model.is_some())
    }

    /// Returns a node of `region` that the request was not sent to.
    fn choose_peer(
        &self,
        snapshot: &Snapshot,
        tenant: &Tenant,
        region: RegionIndex,
        is_portal: bool,
    ) -> Option<PeerId> {
        let tunnels = &self.gateway.tunnels;
        if self.caching == Caching::InOutage {
            return Some(peers::live(snapshot.mesh.region(region)?, self.failover.tried_peers())?.id);
        }
        let in_flight = |peer| tunnels.in_flight(peer);
        let random = self.gateway.random.next_u32();
        let peer =
            peers::choose(snapshot, region, &tenant.id, self.failover.tried_peers(), in_flight, random);
        let peer = peer.or_else(|| {
            // A node calls providers and serves portals whatever the state of the tenant's backends is.
            if is_portal || self.is_for_model() {
                peers::live(snapshot.mesh.region(region)?, self.failover.tried_peers())
            } else {
                None
            }
        })?;
        Some(peer.id)
    }

    fn tunnel_head<'a>(
        &'a self,
        snapshot: &Snapshot,
        tenant: &'a Tenant,
        client: ClientCountry,
    ) -> RequestHeadRef<'a> {
        let UpstreamRequest { method, authority, target, headers, upgrade_body, .. } = &*self.facts.request;
        let upgrade = self.facts.upgrade.is_some();
        let body = if upgrade || self.body.is_empty() {
            BodyLength::None
        } else {
            self.body.length().map_or(BodyLength::Unknown, BodyLength::Known)
        };
        RequestHeadRef {
            tenant: &tenant.id,
            tenant_version: tenant.version.0,
            fleet_version: snapshot.policy.fleet.version.0,
            client,
            method,
            authority,
            target,
            headers,
            body,
            upgrade,
            upgrade_body,
        }
    }

    /// Remembers a peer that has no backends for the tenant, and returns the cause of the failure.
    fn handle_failure(
        &mut self,
        failure: Failure,
        peer: PeerId,
        tenant: &Tenant,
        region: RegionIndex,
    ) -> Failure {
        // The refusal concerns one pool. If the tenant has several, the node may be able to serve the
        // others.
        if failure == Failure::unprocessed(Reason::NoCompliantRegion)
            && tenant.content.is_empty()
            && tenant.forward_http.is_none()
        {
            self.gateway.shared.peers.refused(peer, &tenant.id);
        }
        // Only the tunnel has failed. The node has a new one, and may get the request again.
        if failure == Failure::unprocessed(Reason::TunnelLost) {
            self.failover.remove_tried_peer(peer);
        } else if failure.is_silence() && self.may_leave(tenant, region) {
            self.failover.note_leaving(peer, region);
        }
        // If the client's body ended early, that is the cause, whatever the node reports.
        self.body.fault().map_or(failure, Failure::sent)
    }
}
