//! What one node reports about its pools: their demand, and what other regions would get of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_api::{DemandQuery, Problem};
use graticule_node_atomics::Moment;
use graticule_node_control::problems::tenant_index;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::demand::{LocalPool, pool_id};
use graticule_node_routing::pool::PoolId;
use graticule_node_runtime::world::Clock;
use graticule_node_state::NodeState;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeLoad {
    /// Whether the node gets its share of the region's requests.
    pub(super) ready: bool,
    pub(super) pools: Vec<PoolLoad>,
    /// The size of the largest pool that is left out, if any is.
    pub(super) omitted: Option<f32>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct PoolLoad {
    pub(super) tenant: String,
    pub(super) pool: String,
    pub(super) demand: u32,
    pub(super) expected: u32,
    pub(super) observed: Option<Observation>,
    /// The demand that the pools of this name in other regions get if the node's region is lost.
    pub(super) moves: BTreeMap<RegionName, f32>,
}

/// The node's part of a pool's capacity during the last overload.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Observation {
    pub(super) requests: u32,
    pub(super) age_s: u64,
}

impl NodeLoad {
    /// Measures the demand of this node's pools in `scope`, and the parts of it that other regions would get in a
    /// failover. The time that this takes grows with the number of these pools.
    pub(super) fn measure(node: &NodeState, clock: &dyn Clock, scope: &DemandQuery) -> Result<Self, Problem> {
        let snapshot = node.snapshot();
        let shares = node.outlook.shares.load_full();
        let wanted = pools_in(scope, &snapshot)?;
        let sources: Vec<_> = match &wanted {
            Some(ids) => {
                shares.sources_of(ids).union(ids).filter_map(|id| LocalPool::with_id(&snapshot, id)).collect()
            }
            None => LocalPool::all(&snapshot).collect(),
        };
        let now = clock.now();
        let now_s = node.time.now_s(clock);
        let mut loads = BTreeMap::<PoolId, PoolLoad>::new();
        for pool in sources.iter().filter(|pool| !pool.is_provider(&snapshot.policy.fleet)) {
            let key = pool.key();
            let (_, demand) = node.demand(pool, now);
            let (expected, _) = node.outlook.forecast(&key, demand, now_s);
            let observed = observation(node, pool, now);
            if expected > 0 || observed.is_some() {
                let load = loads.entry(key.id).or_default();
                (load.demand, load.expected, load.observed) = (demand, expected, observed);
            }
            for (target, part) in shares.divide(&snapshot, pool, demand) {
                *loads.entry(target.pool).or_default().moves.entry(target.region).or_default() += part;
            }
        }
        let mut pools: Vec<_> = loads
            .into_iter()
            .filter(|(id, _)| wanted.as_ref().is_none_or(|ids| ids.contains(id)))
            .map(|(id, load)| PoolLoad {
                tenant: id.owner().to_owned(),
                pool: id.document_name().to_owned(),
                ..load
            })
            .collect();
        pools.sort_by(|one, other| other.size().total_cmp(&one.size()));
        let omitted = pools.get(NODE_POOLS_MAX).map(PoolLoad::size);
        pools.truncate(NODE_POOLS_MAX);
        Ok(Self { ready: node.is_ready(), pools, omitted })
    }
}

impl PoolLoad {
    /// Returns the most that it adds to any region.
    fn size(&self) -> f32 {
        self.moves.values().copied().fold(self.demand as f32, f32::max)
    }
}

/// Returns the ids of the pools that `scope` selects, or `None` if it selects all pools.
fn pools_in(scope: &DemandQuery, snapshot: &Snapshot) -> Result<Option<BTreeSet<PoolId>>, Problem> {
    let Some(id) = &scope.tenant else {
        let shared = |name: &str| BTreeSet::from([PoolId { tenant: None, name: name.parse().ok() }]);
        return Ok(scope.pool.as_deref().map(shared));
    };
    let tenant = snapshot.policy.tenant(tenant_index(snapshot, id)?);
    Ok(tenant.map(|tenant| tenant.pool_indexes().map(|index| pool_id(tenant, index)).collect()))
}

fn observation(node: &NodeState, pool: &LocalPool<'_>, now: Moment) -> Option<Observation> {
    let observed = node.sharing(pool, now)?.observed?;
    let age = now.since(observed.at);
    (observed.at >= pool.state.resized_at() && age <= OBSERVATION_AGE_MAX)
        .then_some(Observation { requests: observed.requests, age_s: age.as_secs() })
}

pub(super) const NODE_POOLS_MAX: usize = 500;
/// Backends and their work change in ways that nodes cannot see.
const OBSERVATION_AGE_MAX: Duration = Duration::from_hours(24);
