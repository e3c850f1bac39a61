//! Sums the loads of nodes by pool and region, finds the worst loss for each, and compares it with the capacity.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use graticule_gossip_core::RegionName;
use graticule_node_api::{Capacity, PoolCapacity};
use graticule_node_policy::policy::{Policy, Pool};
use graticule_node_routing::demand::pool_id;
use graticule_node_routing::pool::PoolId;

use super::load::{NODE_POOLS_MAX, NodeLoad, Observation};

#[derive(Debug, Default)]
pub(super) struct Sums {
    pools: BTreeMap<Place, Sum>,
    ready_nodes: BTreeMap<RegionName, u32>,
    /// The regions of the nodes that have not reported, and whose part of the capacity is therefore unknown.
    pub(super) incomplete_regions: BTreeSet<RegionName>,
    /// The most that any pool can lack because nodes have left it out.
    omitted: Option<f32>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    tenant: String,
    pool: String,
    region: RegionName,
}

#[derive(Debug, Default)]
struct Sum {
    demand: u32,
    expected: u32,
    observations: Vec<Observation>,
    /// The further demand, by the region that is lost.
    gains: BTreeMap<RegionName, f32>,
}

impl Sums {
    /// Adds the report of a node in `region`.
    pub(super) fn add(&mut self, region: &RegionName, node: NodeLoad) {
        *self.ready_nodes.entry(region.clone()).or_default() += u32::from(node.ready);
        if let Some(omitted) = node.omitted {
            *self.omitted.get_or_insert(0.0) += omitted.max(0.0);
        }
        for load in node.pools.into_iter().take(NODE_POOLS_MAX) {
            if load.tenant.len().max(load.pool.len()) > NAME_BYTES_MAX {
                continue;
            }
            let place = |region| Place { tenant: load.tenant.clone(), pool: load.pool.clone(), region };
            let sum = self.pools.entry(place(region.clone())).or_default();
            sum.demand = sum.demand.saturating_add(load.demand);
            sum.expected = sum.expected.saturating_add(load.expected);
            sum.observations.extend(load.observed);
            for (to, part) in &load.moves {
                let gains = &mut self.pools.entry(place(to.clone())).or_default().gains;
                *gains.entry(region.clone()).or_default() += part.max(0.0);
            }
        }
    }

    pub(super) fn finish(self, policy: &Policy, unanswered: Vec<String>) -> Capacity {
        let lacking = if unanswered.is_empty() { self.omitted.map_or(0, requests) } else { u32::MAX };
        let rows = self.pools.iter().filter_map(|(place, sum)| self.row(policy, place, sum, lacking));
        let mut pools: Vec<_> = rows.filter(|row| row.failover > 0 || row.expected > 0).collect();
        pools.sort_by_key(|row| {
            let fill =
                row.capacity.map(|capacity| u64::from(row.failover) * 1_000 / u64::from(capacity.max(1)));
            Reverse((fill, row.failover))
        });
        let truncated = self.omitted.is_some() || pools.len() > ROWS_MAX;
        pools.truncate(ROWS_MAX);
        Capacity { pools, unanswered, truncated }
    }

    /// Returns `None` if the documents have no such pool. Its demand may be higher by `lacking`.
    fn row(&self, policy: &Policy, place: &Place, sum: &Sum, lacking: u32) -> Option<PoolCapacity> {
        let gains = sum.gains.iter().map(|(region, gain)| (requests(*gain), region));
        let worst = gains.filter(|(gain, _)| *gain > 0).max();
        let failover = sum.demand.saturating_add(worst.map_or(0, |(gain, _)| gain));
        let nodes = self.ready_nodes.get(&place.region).copied().unwrap_or(0);
        let capacity = match place.settings(policy)?.limits.requests_max {
            _ if nodes == 0 || self.incomplete_regions.contains(&place.region) => None,
            Some(of_node) => Some((of_node.saturating_mul(nodes), "declared")),
            None => sum.observed().map(|capacity| (capacity, "observed")),
        };
        let sufficient = match capacity {
            Some((capacity, _)) if failover > capacity => Some(false),
            Some((capacity, _)) if lacking <= capacity - failover => Some(true),
            _ => None,
        };
        Some(PoolCapacity {
            tenant: place.tenant.clone(),
            pool: place.pool.clone(),
            region: place.region.to_string(),
            demand: sum.demand,
            expected: sum.expected,
            failover,
            failover_from: worst.map(|(_, region)| region.to_string()),
            capacity: capacity.map(|(capacity, _)| capacity),
            capacity_source: capacity.map(|(_, source)| source.to_owned()),
            sufficient,
        })
    }
}

impl Place {
    fn settings<'p>(&self, policy: &'p Policy) -> Option<&'p Pool> {
        let region = policy.fleet.region_by_name(&self.region)?;
        if self.tenant == PoolId::SHARED {
            let named = policy.fleet.pools.iter().find(|named| named.name.as_str() == self.pool)?;
            return named.pools.iter().find(|(of, _)| *of == region).map(|(_, pool)| pool);
        }
        let tenant = policy.tenant(policy.tenant_by_id(&self.tenant.parse().ok()?)?)?;
        let index = tenant.pool_indexes().find(|index| {
            let id = pool_id(tenant, *index);
            id.tenant.is_some() && id.document_name() == self.pool
        })?;
        tenant.pool_at(region, index)
    }
}

impl Sum {
    /// Adds only the parts of the last overload. At other times, each node may have had the whole pool to itself.
    fn observed(&self) -> Option<u32> {
        let newest_s = self.observations.iter().map(|part| part.age_s).min()?;
        let parts = self.observations.iter().filter(|part| part.age_s - newest_s <= SAME_OVERLOAD_S);
        Some(parts.map(|part| part.requests).fold(0, u32::saturating_add))
    }
}

#[expect(clippy::cast_sign_loss, reason = "only positive parts are summed")]
fn requests(sum: f32) -> u32 {
    sum.round() as u32
}

const ROWS_MAX: usize = 2_000;
const NAME_BYTES_MAX: usize = 255;
const SAME_OVERLOAD_S: u64 = 10;

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::testing::{document, policy};

    use super::*;
    use crate::capacity::load::PoolLoad;

    /// Returns the row of `r000`, whose two nodes have a demand of 10 each. It would get 30 from `r001`, or 20 from `r002`.
    fn row(requests_max: Option<u32>, unanswered: Option<&str>, omitted: Option<f32>) -> PoolCapacity {
        let mut sums = Sums::default();
        for (region, to, demand) in [(0, 1, 10_u16), (0, 1, 10), (1, 0, 15), (1, 0, 15), (2, 0, 20)] {
            let [region, to] = [region, to].map(|at: u8| format!("r00{at}").parse::<RegionName>().unwrap());
            let load = PoolLoad {
                tenant: "shop".to_owned(),
                pool: "default".to_owned(),
                demand: demand.into(),
                moves: BTreeMap::from([(to, f32::from(demand))]),
                ..PoolLoad::default()
            };
            sums.add(&region, NodeLoad { ready: true, pools: vec![load], omitted });
        }
        sums.incomplete_regions
            .extend(unanswered.map(|node| node.trim_end_matches("-1").parse::<RegionName>().unwrap()));
        let mut tenant = document("shop", &[&[0, 1, 2]]);
        let mut pools = tenant.pools.to_vec();
        pools[0].1.limits.requests_max = requests_max;
        tenant.pools = pools.into();
        let capacity =
            sums.finish(&policy(3, vec![tenant]), unanswered.into_iter().map(str::to_owned).collect());
        capacity.pools.into_iter().find(|row| row.region == "r000").unwrap()
    }

    #[test]
    fn worst_single_loss_is_compared_with_the_limits_of_all_nodes() {
        let fitting = row(Some(25), None, None);
        assert_eq!(
            (fitting.demand, fitting.failover, fitting.failover_from.as_deref()),
            (20, 50, Some("r001"))
        );
        assert_eq!((fitting.capacity, fitting.sufficient), (Some(50), Some(true)));
        assert_eq!(row(Some(24), None, None).sufficient, Some(false));
    }

    #[test]
    fn missing_figures_never_pass_a_pool_that_may_be_too_small() {
        assert_eq!(row(None, None, None).sufficient, None);
        assert_eq!(row(Some(99), Some("us-1"), None).sufficient, None);
        assert_eq!(row(Some(25), None, Some(1.0)).sufficient, None);
        assert_eq!(row(Some(99), None, Some(1.0)).sufficient, Some(true));
    }

    #[test]
    fn pool_is_not_too_small_because_one_of_its_nodes_has_not_reported() {
        let partial = row(Some(24), Some("r000-1"), None);
        assert_eq!((partial.capacity, partial.sufficient), (None, None));
        assert_eq!(row(Some(24), Some("r001-1"), None).sufficient, Some(false));
    }

    #[test]
    fn region_without_a_ready_node_is_never_sufficient() {
        let mut tenant = document("shop", &[&[0, 1]]);
        let mut pools = tenant.pools.to_vec();
        pools[0].1.limits.requests_max = Some(8);
        tenant.pools = pools.into();
        let policy = policy(2, vec![tenant]);
        let [region, other] = ["r000", "r001"].map(|name| name.parse::<RegionName>().unwrap());
        for (ready, sufficient) in [(None, None), (Some(false), None), (Some(true), Some(true))] {
            let load = PoolLoad {
                tenant: "shop".to_owned(),
                pool: "default".to_owned(),
                moves: BTreeMap::from([(region.clone(), 2.0)]),
                ..PoolLoad::default()
            };
            let mut sums = Sums::default();
            sums.add(&other, NodeLoad { ready: true, pools: vec![load], omitted: None });
            if let Some(ready) = ready {
                sums.add(&region, NodeLoad { ready, pools: Vec::new(), omitted: None });
            }
            assert_eq!(sums.finish(&policy, Vec::new()).pools[0].sufficient, sufficient, "{ready:?}");
        }
    }

    #[test]
    fn observations_of_different_overloads_are_not_added() {
        let parts = [(8, 100), (9, 102), (17, 900)].map(|(requests, age_s)| Observation { requests, age_s });
        assert_eq!(Sum { observations: parts.into(), ..Sum::default() }.observed(), Some(17));
    }
}
