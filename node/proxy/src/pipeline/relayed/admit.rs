//! Admits relayed requests to this region.

use std::net::IpAddr;
use std::rc::Rc;

use graticule_gossip_core::RegionName;
use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::outcome::Protocol;
use graticule_node_http::{headers, path};
use graticule_node_mesh::framing::RequestHead;
use graticule_node_policy::policy::{Content, PoolIndex, Tenant, TenantIndex};
use graticule_node_routing::decide::{PrimaryUse, RelayedRequest, Snapshot, serve, serve_portal};
use graticule_node_routing::spill::Destination;
use graticule_node_state::AppliedRule;

use super::gate::RelayedGate;
use crate::gateway::{DecisionSummary, Gateway, HeldHead, Origin, RequestRecord, SharedSnapshot, Slot};
use crate::pipeline::parse::{is_for_another_life, is_from_another_listener};
use crate::pipeline::regional::CacheDuty;
use crate::pipeline::spill::{self, Offer};
use crate::pipeline::{cache, evidence, firewall, idempotency, portal, primary, serving_pin};
use crate::relay::EdgeNode;

/// A relayed request that this node has accepted.
#[derive(Debug)]
pub struct AdmittedRelay {
    pub(super) snapshot: SharedSnapshot,
    pub(super) tenant: TenantIndex,
    pub(super) pool: PoolIndex,
    /// The client's address, if it is known.
    pub(super) client: Option<IpAddr>,
    /// The region of the edge.
    pub(super) edge: Rc<RegionName>,
    /// The stages of the tenant's request policies that remain, if it has any.
    pub(super) gate: Option<Box<RelayedGate>>,
    pub(super) cache_duty: Option<CacheDuty>,
    /// The position of the content rule that has selected the pool, if the tenant has a split.
    pub(super) content_rule: Option<usize>,
    /// Whether the request is safe to repeat because of its `Idempotency-Key`.
    pub(super) is_deduplicated: bool,
    /// The pool whose health the request shows.
    pub(super) destination: Option<Destination>,
    pub(super) primary: Option<PrimaryUse>,
    pub(super) record: Box<RequestRecord>,
}

/// Takes a slot for a request from `edge`, checks its residency with this node's documents, and
/// selects its pool.
pub(super) fn relayed(
    gateway: &Gateway,
    head: &RequestHead,
    edge: &EdgeNode,
) -> Result<AdmittedRelay, Reason> {
    let (client, client_key) = client_of(gateway, head, edge);
    let guard = gateway.slots.acquire(|| client_key).map_err(|_| Reason::Overloaded)?;
    // In this order: see `Drain`.
    if !gateway.shared.drain.admits() {
        return Err(Reason::Draining);
    }
    let snapshot = gateway.snapshot();
    if portal::is_announced(&head.headers) {
        return for_portal(gateway, snapshot, head, edge, client, gateway.slots.take(client_key, guard));
    }
    let path = path::read(head.target.path())?;
    let query = head.target.query().unwrap_or_default();
    let content = Content { method: &head.method, path: &path.path, query, headers: &head.headers };
    let relayed = RelayedRequest {
        tenant: &head.tenant,
        content,
        alternatives: &path.alternatives,
        client: head.client,
        random: gateway.random.next_u32(),
    };
    let mut is_down = false;
    let mut select = |relayed: &RelayedRequest<'_>| {
        is_down = false;
        serve(&snapshot, relayed).or_else(|reason| {
            is_down = true;
            unusable_pool(&snapshot, relayed).filter(|_| reason == Reason::NoCompliantRegion).ok_or(reason)
        })
    };
    let selected = select(&relayed);
    let tenant = match selected {
        Ok((tenant, _)) => tenant,
        Err(reason) => snapshot.policy.tenant_by_id(&head.tenant).ok_or(reason)?,
    };
    let document = snapshot.policy.tenant(tenant).ok_or(Reason::PolicySkew)?;
    let completed = RelayedGate::headers_for_rules(document, head);
    let content = Content { headers: completed.as_ref().unwrap_or(&head.headers), ..content };
    let relayed = RelayedRequest { content, ..relayed };
    // This comes before the state of pools, which may be down or missing until the move has reached this node.
    let primary = PrimaryUse::of_relayed(&snapshot, document, &content, head.client)?;
    if primary.is_some() && primary::may_be_replaced(gateway, &snapshot, document) {
        return Err(Reason::PrimaryHeld);
    }
    // The edge has got the outcome of a move before or after this node, and lets the request wait.
    if matches!(selected, Err(Reason::PolicySkew))
        && snapshot.placements.moves.get(head.tenant.as_str()).is_some()
    {
        return Err(Reason::PrimaryHeld);
    }
    let (_, pool) = if completed.is_some() { select(&relayed)? } else { selected? };
    check_addressee(document, head)?;
    let pin = serving_pin::announced(document, &head.headers, snapshot.here.region)?;
    idempotency::check_relayed(document, head, &path.path)?;
    let is_deduplicated = idempotency::is_deduplicated(document, &head.method, &path.path, &head.headers);
    gateway.shared.confirmations.check(&snapshot, tenant, &*gateway.world.clock)?;
    let mut gate = RelayedGate::of(&snapshot, tenant, head, &relayed, client, &edge.region)?;
    let content_rule = if document.content.has_splits() { document.content_rule(&content) } else { None };
    let cache_duty = match &mut gate {
        Some(gate) => prepare_gate(gateway, &snapshot, gate, head, &content)?,
        None => None,
    };
    if is_down && !(head.method.is_safe() && cache_duty.is_some()) {
        return Err(Reason::NoCompliantRegion);
    }
    let destination = spill::destination_of_relayed(&snapshot, document, &content, &head.headers);
    let guest = destination.filter(|destination| destination.placement.is_guest());
    let offer = guest.map(|destination| Offer::of_relayed(tenant, pool, destination, head, client_key));
    if offer.is_some_and(|offer| !offer.is_accepted(gateway, &snapshot)) {
        return Err(Reason::Overloaded);
    }
    let slot = gateway.slots.take(client_key, guard);
    slot.assign(&snapshot, tenant)?;
    let mut record = RequestRecord::begin(&gateway.recorder, Protocol::Tunnel, slot);
    record.pin = pin;
    if guest.is_some() {
        spill::mark(&mut record, &head.headers);
    }
    record.begin_attempt(&snapshot, DecisionSummary::served(tenant, snapshot.here.region, head.client));
    if let Some(witness) = &gateway.witness {
        let rule = AppliedRule::of(document, &path.path, head.client);
        evidence::admitted(witness, &mut record, &snapshot, tenant, rule);
    }
    if let Some(usage) = primary {
        mark_for_primary(&record, usage, primary::epoch(&snapshot, tenant), head, edge);
    }
    Ok(AdmittedRelay {
        snapshot,
        tenant,
        pool,
        client,
        edge: Rc::clone(&edge.region),
        gate,
        cache_duty,
        content_rule,
        is_deduplicated,
        destination,
        primary,
        record,
    })
}

/// Checks that the firewall can inspect the request, and returns what the cache does for it.
#[inline]
fn prepare_gate(
    gateway: &Gateway,
    snapshot: &Snapshot,
    gate: &mut RelayedGate,
    head: &RequestHead,
    content: &Content<'_>,
) -> Result<Option<CacheDuty>, Reason> {
    if let Some(waf) = gate.waf(snapshot) {
        firewall::admit(gateway, &head.tenant, &waf)?;
    }
    let cache_duty = gate.cache_duty(snapshot, content);
    if let Some(CacheDuty::Serve { .. }) = cache_duty {
        gate.keep_presented(snapshot, head);
    }
    Ok(cache_duty)
}

/// Checks that the edge has meant the backends of the tenant that this node knows by the id.
#[inline]
fn check_addressee(document: &Tenant, head: &RequestHead) -> Result<(), Reason> {
    let is_portal_here =
        document.portal_host.is_some() && document.is_portal_host(headers::without_port(&head.authority));
    if is_portal_here || is_for_another_life(document, head) || is_from_another_listener(document, head) {
        return Err(Reason::PolicySkew);
    }
    Ok(())
}

/// Returns the address that is forwarded to backends. If the edge does not send it, all clients of the edge count as one.
#[inline]
fn client_of(gateway: &Gateway, head: &RequestHead, edge: &EdgeNode) -> (Option<IpAddr>, ClientKey) {
    let rule = &gateway.settings.client_address;
    let client = headers::forwarded_client_address(&head.headers, rule);
    let address = client.or_else(|| headers::forwarded_peer_address(&head.headers, rule));
    (client, ClientKey::of(address.unwrap_or(edge.address)))
}

/// Counts an admitted request for holds, and gives it preliminary terms: the full ones follow after a wait for the tunnel.
#[cold]
fn mark_for_primary(
    record: &RequestRecord,
    usage: PrimaryUse,
    epoch: u64,
    head: &RequestHead,
    edge: &EdgeNode,
) {
    let target = HeldHead::Target(Box::new(head.target.clone()));
    record.bind(Origin {
        head: target,
        address: None,
        is_client_hidden: false,
        edge: Some(Rc::clone(&edge.region)),
        tls: None,
    });
    primary::mark(record.slot(), usage, epoch, &head.method, &head.headers);
}

/// Admits a request that the edge has taken for one to a portal, if this node's documents agree.
#[cold]
#[inline(never)]
fn for_portal(
    gateway: &Gateway,
    snapshot: SharedSnapshot,
    head: &RequestHead,
    edge: &EdgeNode,
    client: Option<IpAddr>,
    slot: Slot,
) -> Result<AdmittedRelay, Reason> {
    let tenant =
        serve_portal(&snapshot, &head.tenant, headers::without_port(&head.authority), head.client, client)?;
    if snapshot.policy.tenant(tenant).is_none_or(|document| {
        is_for_another_life(document, head) || is_from_another_listener(document, head)
    }) {
        return Err(Reason::PolicySkew);
    }
    gateway.shared.confirmations.check(&snapshot, tenant, &*gateway.world.clock)?;
    slot.assign(&snapshot, tenant)?;
    let mut record = RequestRecord::begin(&gateway.recorder, Protocol::Tunnel, slot);
    let summary = DecisionSummary::served(tenant, snapshot.here.region, head.client);
    record.begin_attempt(&snapshot, summary.for_portal());
    if let Some(witness) = &gateway.witness {
        evidence::admitted(witness, &mut record, &snapshot, tenant, AppliedRule::Portal);
    }
    Ok(AdmittedRelay {
        snapshot,
        tenant,
        pool: PoolIndex::PORTAL,
        client,
        edge: Rc::clone(&edge.region),
        gate: None,
        cache_duty: None,
        content_rule: None,
        is_deduplicated: false,
        destination: None,
        primary: None,
        record,
    })
}

/// Returns a pool for a request that residency permits here, but that only the cache can respond to.
#[cold]
fn unusable_pool(snapshot: &Snapshot, relayed: &RelayedRequest<'_>) -> Option<(TenantIndex, PoolIndex)> {
    let index = snapshot.policy.tenant_by_id(relayed.tenant)?;
    let tenant = snapshot.policy.tenant(index)?;
    let split = snapshot.in_cell(tenant, tenant.split_for(&relayed.content));
    Some((index, cache::region::any_pool(tenant, &split, snapshot.here.region)?))
}
