//! Keeps the health of all pools that this node sends requests to, across changes of the documents.
//!
//! Each tenant's pool is judged by itself, and together with the pools of other tenants that have the same backends. A
//! tenant with too few requests for a verdict of its own follows that of its backends.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use graticule_gossip_core::RegionName;
use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_mesh::mesh::{self, TenantLookup};
use graticule_node_policy::policy::{PoolIndex, SpillScope, Tenant, TenantId, TenantIndex};

use crate::decide::Snapshot;
use crate::pool::{Condition, PoolState};
use crate::spill::{
    Agreement, BackendSet, Destination, Placement, PoolFacts, PoolHealth, RegionalPool, Report, Weights,
    tenant_hash,
};

mod verdicts;

use verdicts::PoolVerdict;

/// Turns the reports of workers into [`Weights`].
#[derive(Debug, Default)]
pub struct Monitor {
    pools: BTreeMap<(Subject, RegionIndex), Monitored>,
    /// The regions that the indexes stand for.
    regions: Vec<RegionName>,
    /// The last pool that the current tick has handled, and the weights and verdicts up to it.
    cursor: Option<(Subject, RegionIndex)>,
    weights: Weights,
    verdicts: Vec<PoolVerdict>,
    has_doubt: bool,
}

/// What is judged. A tick handles backends first, because tenants may follow them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Backends(BackendSet),
    Pool(TenantId, PoolIndex),
}

#[derive(Debug)]
struct Monitored {
    /// For a set of backends, the last tenant that has used it, with its pool.
    tenant: Arc<Tenant>,
    pool: RegionalPool,
    /// Where the tenant was last found, which saves a search in most ticks.
    index: TenantIndex,
    backends: Option<BackendSet>,
    /// Only for a set of backends.
    agreement: Agreement,
    health: Box<PoolHealth>,
}

impl Monitor {
    /// Returns whether ticks have nothing to do.
    pub fn is_idle(&self) -> bool {
        self.pools.is_empty()
    }

    /// Returns whether a pool without a verdict has had a bad result since the last call. Neighbours may know more.
    pub fn take_doubt(&mut self) -> bool {
        std::mem::take(&mut self.has_doubt)
    }

    /// Handles a report of the tick `now`.
    pub fn handle_report(&mut self, report: &Report, now: Moment) {
        let Report { tenant, destination: Destination { pool, placement }, sample } = report;
        let mut has_doubt = false;
        self.for_each_health(tenant, *pool, now, |health, tenant| {
            let is_bad = health.handle_sample(*sample, placement.is_guest(), tenant, now);
            has_doubt |= is_bad && !health.is_spilling();
            is_bad
        });
        self.has_doubt |= has_doubt;
        if let Placement::SpilledFrom(region) = *placement {
            self.for_each_health(tenant, RegionalPool { region, ..*pool }, now, |health, tenant| {
                health.handle_spilled(*sample, pool.region, tenant, now);
                false
            });
        }
    }

    /// Does a bounded part of the tick `now`, after its reports. Call this until it returns the weights.
    pub fn poll_tick(&mut self, snapshot: &Snapshot, now: Moment) -> Option<Weights> {
        if self.cursor.is_none() {
            self.follow_regions(snapshot);
            self.verdicts.clear();
        }
        let is_room_short = self.pools.len() > POOLS_MAX / 2;
        let start = self.cursor.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut obsolete = Vec::new();
        for (count, (key, monitored)) in
            (1..=STEP_POOLS_MAX).zip(self.pools.range_mut((start, Bound::Unbounded)))
        {
            if count == STEP_POOLS_MAX {
                self.cursor = Some(key.clone());
            }
            let (subject, _) = key;
            let is_of_backends = matches!(subject, Subject::Backends(_));
            let is_current = is_of_backends || monitored.follow_tenant(snapshot);
            if !is_current || monitored.is_dispensable(is_of_backends, is_room_short, now) {
                obsolete.push(key.clone());
                continue;
            }
            match subject {
                Subject::Backends(set) => monitored.weigh_backends(*set, snapshot, &mut self.weights, now),
                Subject::Pool(..) => monitored.weigh_pool(snapshot, &mut self.weights, now),
            }
            monitored.add_verdicts(is_of_backends, &self.regions, &mut self.verdicts, now);
        }
        for key in &obsolete {
            self.pools.remove(key);
        }
        self.cursor.is_none().then(|| std::mem::take(&mut self.weights))
    }

    /// Calls `handle` with the health of a pool, and with that of its backends if other tenants use them too. It returns
    /// whether it has seen a bad result.
    fn for_each_health(
        &mut self,
        tenant: &Arc<Tenant>,
        pool: RegionalPool,
        now: Moment,
        mut handle: impl FnMut(&mut PoolHealth, Option<u64>) -> bool,
    ) {
        let mut is_bad = false;
        let backends = match self.monitored(Subject::Pool(tenant.id.clone(), pool.pool), tenant, pool, now) {
            Some(own) if own.tenant.life != tenant.life => return,
            Some(own) => {
                is_bad = handle(&mut own.health, None);
                own.backends
            }
            None => BackendSet::of(tenant, pool),
        };
        let Some(all) = backends.and_then(|set| self.monitored(Subject::Backends(set), tenant, pool, now))
        else {
            return;
        };
        let hash = tenant_hash(tenant);
        (all.tenant, all.pool) = (Arc::clone(tenant), pool);
        all.agreement.note_use(hash, now);
        if all.agreement.has_several_tenants() {
            is_bad = handle(&mut all.health, Some(hash));
        }
        if is_bad {
            all.agreement.note_bad(now);
        }
    }

    /// Returns `None` if there is no room for another pool.
    fn monitored(
        &mut self,
        subject: Subject,
        tenant: &Arc<Tenant>,
        pool: RegionalPool,
        now: Moment,
    ) -> Option<&mut Monitored> {
        let key = (subject, pool.region);
        if self.pools.len() >= POOLS_MAX && !self.pools.contains_key(&key) {
            return None;
        }
        Some(self.pools.entry(key).or_insert_with(|| Monitored {
            tenant: Arc::clone(tenant),
            pool,
            index: TenantIndex(0),
            backends: BackendSet::of(tenant, pool),
            agreement: Agreement::default(),
            health: Box::new(PoolHealth::new(now)),
        }))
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
    fn is_dispensable(&self, is_of_backends: bool, is_room_short: bool, now: Moment) -> bool {
        // Backends that several quiet tenants use are all that is known about those tenants.
        let may_give_way = !is_of_backends || !self.agreement.has_several_tenants();
        self.health.is_dispensable(is_room_short && may_give_way, now)
    }

    fn weigh_backends(&mut self, set: BackendSet, snapshot: &Snapshot, weights: &mut Weights, now: Moment) {
        if !self.agreement.has_several_tenants() && !self.health.is_spilling() {
            return;
        }
        let is_known = self.follow_tenant(snapshot) && self.backends == Some(set);
        let facts = self.facts(snapshot);
        // The health checks of a tenant's own pool may fail for that tenant alone.
        let usable = if is_known && facts.is_shared { facts.usable } else { 1.0 };
        let facts = PoolFacts { usable, is_credible: self.agreement.is_reached(now), ..facts };
        let mut weight = self.health.handle_tick(facts, now);
        // Busy tenants limit their failovers by their own results, so quiet ones are refused last.
        let accepted = &mut weight.whole.failovers_accepted;
        *accepted = if facts.is_credible { accepted.saturating_mul(QUIET_FACTOR).min(100) } else { 100 };
        if !weight.is_full() {
            weights.insert_set(self.pool.region, set, weight);
        }
    }

    fn weigh_pool(&mut self, snapshot: &Snapshot, weights: &mut Weights, now: Moment) {
        let mut weight = self.health.handle_tick(self.facts(snapshot), now);
        let of_backends = self.backends.and_then(|set| weights.of_set(self.pool.region, set));
        // An entry is needed even for the full weight then, because the tenant would follow its backends otherwise.
        let has_backends_verdict = of_backends.is_some();
        if let Some(of_backends) = of_backends
            && !self.health.has_own_verdict(now)
        {
            weight = weight.following(of_backends);
        }
        let state = snapshot
            .pools
            .pool(self.index, self.pool.pool)
            .filter(|_| self.pool.region == snapshot.here.region);
        if let Some(percent @ ..100) = state.map(|state| state.warm_percent(now)) {
            weight = weight.warming(percent);
        }
        if has_backends_verdict || !weight.is_full() {
            weights.insert(&self.tenant, self.pool, weight);
        }
    }

    /// Adopts the tenant's current document. Returns `false` if what is known about the pool does not apply to it.
    fn follow_tenant(&mut self, snapshot: &Snapshot) -> bool {
        let RegionalPool { region, pool } = self.pool;
        let policy = &snapshot.policy;
        if policy.tenant(self.index).is_some_and(|tenant| Arc::ptr_eq(tenant, &self.tenant)) {
            return true;
        }
        let Some(index) = policy.tenant_by_id(&self.tenant.id) else { return false };
        let Some(tenant) = policy.tenant(index) else { return false };
        let before = std::mem::replace(&mut self.tenant, Arc::clone(tenant));
        self.index = index;
        self.backends = BackendSet::of(tenant, self.pool);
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

    fn facts(&self, snapshot: &Snapshot) -> PoolFacts {
        let RegionalPool { region, pool } = self.pool;
        let usable = if region == snapshot.here.region {
            snapshot.pools.pool(self.index, pool).map_or(1.0, |state| usable_share(state))
        } else {
            // Peers only tell whether they have any backend. A lost node says nothing about backends.
            let tenant = TenantLookup::new(&self.tenant.id);
            let peers = snapshot.mesh.region(region).into_iter().flat_map(|state| &state.peers);
            let mut live = peers.filter(|peer| peer.condition == mesh::Condition::Usable).peekable();
            if live.peek().is_some() && !live.any(|peer| peer.can_serve(&tenant)) { 0.0 } else { 1.0 }
        };
        PoolFacts {
            usable,
            is_shared: self.tenant.shared_pool_at(pool).is_some(),
            is_interchangeable: self.tenant.is_interchangeable,
            is_credible: true,
        }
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

/// Each takes about 4 KiB. Quiet pools give way to busy ones, and further pools keep their full weight.
const POOLS_MAX: usize = 8_192;
const QUIET_FACTOR: u8 = 3;
const STEP_POOLS_MAX: usize = 64;
const COMPARED_BACKENDS_MAX: usize = 8;
const COUNTED_BACKENDS_MAX: usize = 256;
