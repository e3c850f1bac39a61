//! Keeps the health of all pools that this node sends requests to, across changes of the documents.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_mesh::mesh::{self, TenantLookup};
use graticule_node_policy::policy::{SpillScope, Tenant, TenantId, TenantIndex};
use graticule_node_shared::Moment;

use crate::decide::Snapshot;
use crate::pool::{Condition, PoolState};
use crate::spill::{Destination, Placement, PoolFacts, RegionHealth, RegionalPool, Report, Weight, Weights};

/// Turns the reports of workers into [`Weights`].
#[derive(Debug, Default)]
pub struct Monitor {
    pools: BTreeMap<(TenantId, RegionalPool), Monitored>,
    /// The regions that the indexes stand for.
    regions: Vec<RegionName>,
    /// The last pool that the current tick has handled, and the weights up to it.
    cursor: Option<(TenantId, RegionalPool)>,
    weights: Weights,
}

#[derive(Debug)]
struct Monitored {
    tenant: Arc<Tenant>,
    /// Where the tenant was last found, which saves a search in most ticks.
    index: TenantIndex,
    health: Box<RegionHealth>,
}

impl Monitor {
    /// Returns whether ticks have nothing to do.
    pub fn is_idle(&self) -> bool {
        self.pools.is_empty()
    }

    /// Handles a report of the tick `now`.
    pub fn handle_report(&mut self, report: &Report, now: Moment) {
        let Destination { pool, placement } = report.destination;
        if let Some(health) = self.health(&report.tenant, pool, now) {
            health.handle_sample(report.sample, placement != Placement::FirstChoice, now);
        }
        if let Placement::SpilledFrom(region) = placement
            && let Some(health) = self.health(&report.tenant, RegionalPool { region, ..pool }, now)
        {
            health.handle_spilled(report.sample, pool.region, now);
        }
    }

    /// Does a bounded part of the tick `now`, after its reports. Call this until it returns the weights.
    pub fn poll_tick(&mut self, snapshot: &Snapshot, now: Moment) -> Option<Weights> {
        if self.cursor.is_none() {
            self.follow_regions(snapshot);
        }
        let is_room_short = self.pools.len() > POOLS_MAX / 2;
        let start = self.cursor.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut obsolete = Vec::new();
        for (count, (key, monitored)) in
            (1..=STEP_POOLS_MAX).zip(self.pools.range_mut((start, Bound::Unbounded)))
        {
            let (_, pool) = *key;
            if count == STEP_POOLS_MAX {
                self.cursor = Some(key.clone());
            }
            if !monitored.follow_tenant(snapshot, pool) || monitored.health.is_dispensable(is_room_short, now)
            {
                obsolete.push(key.clone());
                continue;
            }
            monitored.health.handle_tick(monitored.facts(snapshot, pool), now);
            let weight = monitored.health.weight(now);
            if weight != Weight::FULL {
                self.weights.insert(&monitored.tenant, pool, weight);
            }
        }
        for key in &obsolete {
            self.pools.remove(key);
        }
        self.cursor.is_none().then(|| std::mem::take(&mut self.weights))
    }

    fn health(&mut self, tenant: &Arc<Tenant>, pool: RegionalPool, now: Moment) -> Option<&mut RegionHealth> {
        let key = (tenant.id.clone(), pool);
        if self.pools.len() >= POOLS_MAX && !self.pools.contains_key(&key) {
            return None;
        }
        let monitored = self.pools.entry(key).or_insert_with(|| Monitored {
            tenant: Arc::clone(tenant),
            index: TenantIndex(0),
            health: Box::new(RegionHealth::new(now)),
        });
        (monitored.tenant.life == tenant.life).then_some(&mut monitored.health)
    }

    /// Starts over if the indexes of regions have changed.
    fn follow_regions(&mut self, snapshot: &Snapshot) {
        let names = snapshot.policy.fleet.regions.iter().map(|region| &region.name);
        if !names.clone().eq(&self.regions) {
            if !self.regions.is_empty() {
                self.pools.clear();
            }
            self.regions = names.cloned().collect();
        }
    }
}

impl Monitored {
    /// Adopts the tenant's current document. Returns `false` if what is known about the pool does not apply to it.
    fn follow_tenant(&mut self, snapshot: &Snapshot, RegionalPool { region, pool }: RegionalPool) -> bool {
        let policy = &snapshot.policy;
        if policy.tenant(self.index).is_some_and(|tenant| Arc::ptr_eq(tenant, &self.tenant)) {
            return true;
        }
        let Some(index) = policy.tenant_by_id(&self.tenant.id) else { return false };
        let Some(tenant) = policy.tenant(index) else { return false };
        let before = std::mem::replace(&mut self.tenant, Arc::clone(tenant));
        self.index = index;
        let is_replaced = match (before.pool_at(region, pool), tenant.pool_at(region, pool)) {
            (Some(old), Some(new)) => {
                !old.backends.iter().take(COMPARED_BACKENDS_MAX).any(|backend| new.backends.contains(backend))
            }
            (old, new) => old.is_some() != new.is_some(),
        };
        tenant.life == before.life
            && tenant.spill != SpillScope::Off
            && tenant.pool_name(pool) == before.pool_name(pool)
            && !is_replaced
    }

    fn facts(&self, snapshot: &Snapshot, RegionalPool { region, pool }: RegionalPool) -> PoolFacts {
        let usable = if region == snapshot.here.region {
            snapshot.pools.pool(self.index, pool).map_or(1.0, |state| usable_share(state))
        } else {
            // Peers only tell whether they have any backend. A lost node says nothing about backends.
            let tenant = TenantLookup::new(&self.tenant.id);
            let peers = snapshot.mesh.region(region).into_iter().flat_map(|state| &state.peers);
            let mut live = peers.filter(|peer| peer.condition == mesh::Condition::Usable).peekable();
            if live.peek().is_some() && !live.any(|peer| peer.can_serve(&tenant)) { 0.0 } else { 1.0 }
        };
        PoolFacts { usable, is_shared: self.tenant.shared_pool_at(pool).is_some() }
    }
}

/// Returns 0 only if the pool takes no requests.
fn usable_share(state: &PoolState) -> f32 {
    let (mut usable, mut lost) = (0.0, 0.0);
    for member in state.members().iter().take(COUNTED_BACKENDS_MAX) {
        match member.condition {
            Condition::Usable if member.lasting_fault().is_none() => usable += member.weight as f32,
            Condition::Usable | Condition::Failed | Condition::Ejected(_) => lost += member.weight as f32,
            Condition::Standby | Condition::Unchecked | Condition::Refused(_) => {}
        }
    }
    // If all backends fail alike, the results of requests say more.
    if usable > 0.0 { usable / (usable + lost) } else { state.takes_requests().into() }
}

/// Each takes about 3 KiB. Quiet pools give way to busy ones, and further pools keep their full weight.
const POOLS_MAX: usize = 4_096;
const STEP_POOLS_MAX: usize = 64;
const COMPARED_BACKENDS_MAX: usize = 8;
const COUNTED_BACKENDS_MAX: usize = 256;
