//! Moves all primaries out of a lost region by force.

use std::collections::BTreeSet;

use graticule_gossip_core::RegionName;
use graticule_node_api::tenants::{Failover, NewFailover};
use graticule_node_control::problems::panicked;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::placement::PlacementOrder;

use super::steps::{catch_up, invalid, resource, unsaved};
use crate::TenantApiState;
use crate::refusal::Refusal;

pub(super) async fn run(
    state: &TenantApiState,
    wanted: NewFailover,
    dry_run: bool,
) -> Result<Failover, Refusal> {
    catch_up(state).await;
    let snapshot = state.shared.snapshot();
    let from: RegionName = wanted.from.parse().map_err(|error| invalid("/from", error))?;
    let mut standbys: BTreeSet<_> =
        state.peers.view.borrow().live().map(|node| node.region.clone()).collect();
    standbys.remove(&from);
    if let Some(to) = &wanted.to {
        standbys.retain(|region| region.as_str() == to);
        if standbys.is_empty() {
            return Err(invalid("/to", "expected another region with a live node; see `graticule status`"));
        }
    }
    let is_known = snapshot.policy.fleet.region_by_name(&from).is_some();
    let (orders, mut failover) =
        state.background.run(move || plan(&snapshot, &from, &standbys)).await.ok_or_else(panicked)?;
    // A region that was removed from the fleet can still have primaries.
    if !is_known && failover == Failover::default() {
        return Err(invalid("/from", "the fleet has no such region; see `graticule status`"));
    }
    if !dry_run {
        tracing::warn!(region = wanted.from, tenants = orders.len(), "operator has ordered a failover");
        state.placements.adopt(orders).await.map_err(|error| unsaved(&error))?;
        failover.spread.unconfirmed_nodes = Box::pin(state.placements.spread_all()).await;
        failover.spread.left_nodes = state.peers.left_nodes();
    }
    Ok(failover)
}

/// Never chooses among standbys, because only the caller knows which database it has promoted.
fn plan(
    snapshot: &Snapshot,
    from: &RegionName,
    standbys: &BTreeSet<RegionName>,
) -> (Vec<PlacementOrder>, Failover) {
    let Snapshot { policy, placements, .. } = snapshot;
    let mut orders = Vec::new();
    let mut failover = Failover::default();
    for tenant in &policy.tenants {
        let Some(current) = placements.order_for(policy, tenant).filter(|order| order.region == *from) else {
            continue;
        };
        let candidates =
            standbys.iter().map(|region| current.moved(region.clone(), current.pool.clone()).forced());
        let mut possible = candidates.filter(|order| order.locate(policy, tenant).is_ok());
        let reason = match (possible.next(), possible.next()) {
            (Some(order), None) => {
                failover.moved.push(resource(&order));
                orders.push(order);
                continue;
            }
            (Some(_), Some(_)) => "it has several standbys; name one",
            (None, _) => "no standby is permitted, has its pool and is alive",
        };
        failover.skipped.insert(tenant.id.to_string(), reason.to_owned());
    }
    (orders, failover)
}
