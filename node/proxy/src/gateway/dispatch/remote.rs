//! Sends a request to a node of another region.

use std::rc::Rc;

use graticule_node_base::{Reason, RegionIndex};
use graticule_node_mesh::framing::{BodyLength, RequestHeadRef};
use graticule_node_mesh::mesh::PeerId;
use graticule_node_policy::policy::{ClientCountry, Tenant};
use graticule_node_routing::decide::{Rationale, Snapshot, peers};
use graticule_node_routing::retry::Failure;

use super::{Pending, Sent, region_name};
use crate::body::RequestBody;
use crate::gateway::answer;
use crate::informational::InformationalSender;
use crate::message::UpstreamRequest;
use crate::relay::{self, Tunnel, TunnelRequest};
use crate::response_body::ResponseBody;

impl Pending {
    /// Sends the request to a node of `region`.
    pub(super) async fn relay(
        &mut self,
        snapshot: &Snapshot,
        rationale: &Rationale,
        region: RegionIndex,
        listener: Option<&InformationalSender>,
    ) -> Sent {
        let owner = rationale.tenant.and_then(|tenant| snapshot.policy.tenant(tenant));
        let owner = owner.ok_or(Failure::not_sent(Reason::UnknownTenant))?;
        let tunnel =
            self.tunnel(snapshot, owner, region).ok_or(Failure::not_sent(Reason::NoCompliantRegion))?;
        self.adapt_to(&tunnel, owner);
        let gateway = &self.gateway;
        let peer = tunnel.target.id;
        self.tried_peers.push(peer);
        let attested = self.gate().map(|gate| gate.for_tunnel(&self.facts.request));
        let mut head = self.tunnel_head(snapshot, owner, rationale.client);
        if let Some(attested) = &attested {
            head.headers = &attested.headers;
        }
        let open_timeout = gateway.settings.open_timeout;
        let may_leave = || self.has_other_node(owner, region) || self.has_other_region(region);
        let body = &self.body;
        let client = self.client;
        let cookies = self.approval_cookies();
        let request = TunnelRequest { head, body, may_leave, open_timeout, client, listener, cookies };
        let sent =
            relay::send(&gateway.world, &tunnel, request, |at| gateway.shared.peers.suspect(peer, at)).await;
        let response = sent.map_err(|failure| self.relay_failure(failure, peer, owner))?;
        let mut response = response.map(|body| ResponseBody::tunnel(Box::into_pin(body)));
        if answer::is_marked_as_rejection(response.headers()) {
            self.set_rejected();
        }
        answer::add_edge_headers(
            &gateway.own_lines,
            &mut response,
            owner,
            region_name(&snapshot.policy, region),
        );
        Ok(response)
    }

    /// Removes what the peer cannot receive, or does not need.
    fn adapt_to(&mut self, tunnel: &Tunnel, owner: &Tenant) {
        let request = &mut self.facts.request;
        if request.headers.has_spellings() && !owner.preserves_header_case() {
            Rc::make_mut(request).headers.forget_spellings();
        }
        let is_older = || tunnel.session().is_some_and(|session| !session.version().has_all_upgrades());
        if !request.upgrade_body.is_empty() && is_older() {
            self.body =
                RequestBody::whole(Rc::make_mut(request).ignore_upgrade(), request.method.is_idempotent());
            self.facts.upgrade = None;
        }
    }

    fn tunnel_head<'a>(
        &'a self,
        snapshot: &Snapshot,
        owner: &'a Tenant,
        client: ClientCountry,
    ) -> RequestHeadRef<'a> {
        let UpstreamRequest { method, authority, target, headers, upgrade_body, .. } = &*self.facts.request;
        RequestHeadRef {
            tenant: &owner.id,
            tenant_version: owner.version.0,
            fleet_version: snapshot.policy.fleet.version.0,
            client,
            method,
            authority,
            target,
            headers,
            body: self.body_length(),
            upgrade: self.facts.upgrade.is_some(),
            upgrade_body,
        }
    }

    /// Remembers a peer that has no backends for the tenant, and returns the cause of the failure.
    fn relay_failure(&self, failure: Failure, peer: PeerId, owner: &Tenant) -> Failure {
        // The refusal concerns one pool. If the tenant has several, the node may be able to serve the
        // others.
        if failure == Failure::unprocessed(Reason::NoCompliantRegion) && owner.content.is_empty() {
            self.gateway.shared.peers.refused(peer, &owner.id);
        }
        // If the client's body ended early, that is the cause, whatever the node reports.
        self.body.fault().map_or(failure, Failure::sent)
    }

    fn body_length(&self) -> BodyLength {
        if self.facts.upgrade.is_some() || self.body.is_empty() {
            BodyLength::None
        } else {
            self.body.length().map_or(BodyLength::Unknown, BodyLength::Known)
        }
    }

    /// Returns a tunnel to a node of `region` that the request was not sent to.
    fn tunnel(&self, snapshot: &Snapshot, owner: &Tenant, region: RegionIndex) -> Option<Rc<Tunnel>> {
        let tunnels = &self.gateway.tunnels;
        let state = snapshot.mesh.regions.get(region.position())?;
        let in_flight = |peer| tunnels.in_flight(peer);
        let peer = peers::choose(state, &owner.id, &self.tried_peers, in_flight, self.gateway.random())?;
        tunnels.get(peer.id)
    }
}
