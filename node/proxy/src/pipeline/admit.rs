//! Admits relayed requests to this region.

use std::net::IpAddr;

use graticule_node_base::Reason;
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::outcome::Protocol;
use graticule_node_http::{headers, path};
use graticule_node_mesh::framing::RequestHead;
use graticule_node_policy::policy::{Content, PoolIndex, TenantIndex};
use graticule_node_routing::decide::{RelayedRequest, serve};

use super::relayed_gate::RelayedGate;
use crate::gateway::{DecisionSummary, Gateway, RequestRecord, SharedSnapshot};

/// A relayed request that this node has accepted.
#[derive(Debug)]
pub struct AdmittedRelay {
    pub(super) snapshot: SharedSnapshot,
    pub(super) tenant: TenantIndex,
    pub(super) pool: PoolIndex,
    /// The client's address, if it is known.
    pub(super) client: Option<IpAddr>,
    /// The stages of the tenant's request policies that remain, if it has any.
    pub(super) gate: Option<Box<RelayedGate>>,
    pub(super) record: Box<RequestRecord>,
}

/// Takes a slot for a request from the node at `edge`, checks its residency with this node's documents, and
/// selects its pool.
pub(super) fn relayed(gateway: &Gateway, head: &RequestHead, edge: IpAddr) -> Result<AdmittedRelay, Reason> {
    // This is the address that is forwarded to backends. If the edge does not send it, all clients
    // of the edge count as one.
    let rule = &gateway.settings.client_address;
    let client = headers::forwarded_client_address(&head.headers, rule);
    let address = client.or_else(|| headers::forwarded_peer_address(&head.headers, rule));
    let client_key = ClientKey::of(address.unwrap_or(edge));
    let guard = gateway.slots.acquire(|| client_key).map_err(|_| Reason::Overloaded)?;
    // In this order: see `Drain`.
    if !gateway.shared.drain.admits() {
        return Err(Reason::Draining);
    }
    let snapshot = gateway.snapshot();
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
    let (tenant, mut pool) = serve(&snapshot, &relayed)?;
    let gate = RelayedGate::of(&snapshot, tenant, head, &path)?;
    if let Some(headers) = &gate.as_ref().and_then(|gate| gate.headers_with_keys(&snapshot, head)) {
        let content = Content { headers, ..content };
        (_, pool) = serve(&snapshot, &RelayedRequest { content, ..relayed })?;
    }
    let slot = gateway.slots.take(client_key, guard);
    slot.assign(&snapshot, tenant)?;
    let mut record = RequestRecord::begin(&gateway.recorder, Protocol::Tunnel, slot);
    record.begin_attempt(&snapshot, DecisionSummary::served(tenant, snapshot.here.region, head.client));
    Ok(AdmittedRelay { snapshot, tenant, pool, client, gate, record })
}
