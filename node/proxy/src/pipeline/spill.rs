//! Marks the requests that are spilled or fail over from another region, and admits them only to spare capacity.

use graticule_node_base::client_key::ClientKey;
use graticule_node_http::headers::{Headers, tenant_header};
use graticule_node_mesh::framing::{BodyLength, RequestHead};
use graticule_node_policy::policy::{Content, PoolIndex, SpillScope, Tenant, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::pool::{Condition, Fault, Member};
use graticule_node_routing::spill::{Destination, Placement, RegionalPool, Source, Ticket};

use super::pool;
use crate::gateway::{Gateway, RequestRecord};

/// A request of another region that is offered to a pool of this region.
pub(super) struct Offer<'a> {
    pub(super) tenant: TenantIndex,
    pub(super) pool: PoolIndex,
    pub(super) destination: Destination,
    pub(super) headers: &'a Headers,
    pub(super) source: Source,
    /// Whether its body may be too long for the edge to keep.
    pub(super) has_long_body: bool,
}

/// Tells a serving node that it may decline the request. No client can add or remove this line.
pub(super) fn announce(headers: &mut Headers, placement: Placement) {
    headers.append(tenant_header::NAME, if placement == Placement::Failover { FAILOVER } else { SPILLED });
}

/// Returns what the edge has [announced](announce).
#[inline]
pub(super) fn announced(headers: &Headers) -> Placement {
    let placement = |line: &[u8]| {
        let known = [(SPILLED, Placement::SpilledByPeer), (FAILOVER, Placement::Failover)];
        known.into_iter().find_map(|(name, placement)| (line == name.as_bytes()).then_some(placement))
    };
    headers.get_all(tenant_header::NAME).find_map(placement).unwrap_or(Placement::FirstChoice)
}

/// Tells a serving node that another one has counted the request as usage.
pub(super) fn announce_counted(headers: &mut Headers) {
    headers.append(tenant_header::NAME, COUNTED);
}

/// Copies to the record of a relayed request what its edge has announced.
#[cold]
pub(super) fn mark(record: &mut RequestRecord, headers: &Headers) {
    record.is_spilled = announced(headers) == Placement::SpilledByPeer;
    record.is_already_counted = headers.get_all(tenant_header::NAME).any(|line| line == COUNTED.as_bytes());
}

/// Returns the pool whose health a relayed request shows; `None` if such requests are never spilled.
#[inline]
pub(super) fn destination_of_relayed(
    snapshot: &Snapshot,
    tenant: &Tenant,
    content: &Content<'_>,
    received: &Headers,
) -> Option<Destination> {
    let split = tenant.split_for(content);
    let mut pool = split.shares().first()?.pool;
    if tenant.primary.is_some() {
        pool = snapshot.in_cell(tenant, split).shares().first()?.pool;
    }
    if tenant.spill == SpillScope::Off
        || split.without_backends().is_some()
        || tenant.regions_of(pool).len() < 2
    {
        return None;
    }
    let placement = announced(received);
    Some(Destination { pool: RegionalPool { region: snapshot.here.region, pool }, placement })
}

impl<'a> Offer<'a> {
    pub(super) fn of_relayed(
        tenant: TenantIndex,
        pool: PoolIndex,
        destination: Destination,
        head: &'a RequestHead,
        client: ClientKey,
    ) -> Self {
        let source = Source::new(client.number(), &head.method, head.target.path());
        let has_long_body =
            !matches!(head.body, BodyLength::None | BodyLength::Known(..=KEPT_BODY_BYTES_MAX));
        Self { tenant, pool, destination, headers: &head.headers, source, has_long_body }
    }

    /// Returns whether the request can be served without displacing those whose first choice this region is.
    #[cold]
    pub(super) fn is_accepted(&self, gateway: &Gateway, snapshot: &Snapshot) -> bool {
        let target = pool::target(gateway, snapshot, self.tenant, self.pool, self.headers);
        let Some((tenant, target)) = snapshot.policy.tenant(self.tenant).zip(target) else { return false };
        let Destination { pool, placement } = self.destination;
        let ticket = Ticket::new(tenant, self.source.with_headers(self.headers), gateway.random.next_u32());
        let weight = snapshot.weights.get(tenant, pool).map(|weight| weight.of(ticket.source));
        let is_in_share = weight.is_none_or(|weight| weight.accepts(ticket, placement, pool.region));
        if placement == Placement::Failover {
            // It has no region to return to, so it may take the last slot, and wait for its turn or for a first backend.
            if !is_in_share {
                target.state.counts().record_refusal(gateway.world.clock.now());
            }
            return is_in_share;
        }
        if target.pool.wait_for_backends.is_some() && !target.state.has_usable_backend() {
            // Its first region can serve it without a wait. The demand still starts a backend for later ones.
            target.state.counts().record_refusal(gateway.world.clock.now());
            return false;
        }
        let (slots_taken, slots) = gateway.slots.usage();
        let queues = &gateway.shared.capacity.fair_queues;
        let is_contended = target.shared.is_some()
            && tenant
                .shared_pool_at(self.pool)
                .is_some_and(|name| queues.is_contended(name, gateway.world.clock.now()));
        // A long body cannot return to its first region once it was accepted.
        let is_at_risk = self.has_long_body && target.state.members().iter().all(is_unreachable);
        is_in_share
            && has_room(slots_taken, slots)
            && has_room(target.state.counts().requests.in_flight(), target.requests_max())
            && !is_contended
            && !is_at_risk
    }
}

/// The last quarter of a limit is kept for the region's own requests.
fn has_room(taken: u32, limit: u32) -> bool {
    taken < limit - limit / 4
}

fn is_unreachable(member: &Member) -> bool {
    member.condition == Condition::Failed
        || member.streak.failures() > 0
            && Fault::from_number(member.streak.last()).is_some_and(Fault::is_of_connecting)
}

/// An edge keeps this much of a body until the response.
pub(super) const KEPT_BODY_BYTES_MAX: u64 = 64 * 1024;
const COUNTED: &str = "+counted";
const SPILLED: &str = "+spilled";
const FAILOVER: &str = "+failover";
