//! Finds a pool of this region, takes one of its slots, and sends a request to one of its backends.

use graticule_node_base::Reason;
use graticule_node_http::headers::{self, Headers};
use graticule_node_policy::policy::{HashKey, PoolIndex, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::retry::Failure;

use crate::gateway::{Eviction, Gateway, Slot, UnlessEvicted};
use crate::message::Response;
use crate::upstream::{OutgoingRequest, PooledBody, TargetPool};

/// Returns a pool of this region for a request with these headers, which are those that backends receive.
pub(super) fn target<'s>(
    gateway: &Gateway,
    snapshot: &'s Snapshot,
    tenant: TenantIndex,
    index: PoolIndex,
    headers: &Headers,
) -> Option<TargetPool<'s>> {
    let pool = snapshot.policy.tenant(tenant)?.pool_at(snapshot.here.region, index)?;
    let pools = snapshot.pools.of(tenant)?;
    let by_address = pool.balance.hash_key() == Some(&HashKey::Address);
    let rule = &gateway.settings.client_address;
    let client = by_address.then(|| headers::forwarded_client_address(headers, rule)).flatten();
    let state = pools.pool(index)?;
    Some(TargetPool { tenant, index, pool, state, budget: &pools.budget, client, last_attempt: None })
}

/// Sends a request to a backend once the pool has a free slot for it.
///
/// `may_wait` is called if the pool is full, and returns whether the request queues for it. `eviction` ends only
/// the wait for the backend.
pub(super) async fn send(
    gateway: &Gateway,
    slot: &Slot,
    target: &TargetPool<'_>,
    outgoing: OutgoingRequest<'_>,
    may_wait: impl FnOnce() -> bool,
    eviction: Option<&Eviction>,
) -> Result<Response<PooledBody>, Failure> {
    if !slot.try_enter_pool(target) {
        // Boxed, because it would enlarge the future of every request.
        Box::pin(slot.queue_for_pool(target, may_wait())).await.map_err(Failure::not_sent)?;
    }
    UnlessEvicted::new(eviction, gateway.backends.send(target, gateway.random.next_u32(), outgoing))
        .await
        .unwrap_or(Err(Failure::sent(Reason::RequestTimeout)))
}
