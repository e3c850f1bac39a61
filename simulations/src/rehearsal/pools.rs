//! Estimates whether each pool of backends has enough capacity during an incident.
//!
//! The demand of a pool is its number of concurrent requests in a region, as measured in the operator's fleet. The rehearsal
//! shows which region serves each kind of request, both normally and during the incident. Demand is assumed to follow the
//! requests: if a third of a region's requests move to another region, a third of its demand moves there too.

use std::collections::BTreeMap;

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{PoolIndex, PoolName};
use graticule_node_routing::pool::PoolId;

use super::effects::Subject;
use super::findings::PoolFindings;
use super::journeys::Journeys;
use super::setting::{Demand, Incident, Setting};

/// A pool whose demand has been measured in at least one region.
#[derive(Default)]
pub(super) struct MeasuredPool<'p> {
    /// The measurements, of which each region has at most one.
    demands: Vec<&'p Demand>,
    /// The tenants that use the pool, each with the index that the pool has among that tenant's pools.
    users: Vec<(&'p Subject<'p>, PoolIndex)>,
}

/// Rates of requests by the region that serves them. The key `None` is for requests that no region serves.
type RatesByDestination = BTreeMap<Option<usize>, f64>;

impl<'p> MeasuredPool<'p> {
    /// Returns the pools that have a measurement, and that a tenant of the rehearsed documents uses.
    pub(super) fn all(setting: &'p Setting, subjects: &'p [Subject<'p>]) -> Vec<Self> {
        let mut pools = BTreeMap::<(&str, &str), Self>::new();
        for demand in &setting.demands {
            pools.entry((demand.tenant.as_str(), demand.pool.as_str())).or_default().demands.push(demand);
        }
        for subject in subjects {
            let tenant = subject.tenant;
            for index in tenant.pool_indexes() {
                let names = match tenant.shared_pool_at(index) {
                    Some(shared) => (PoolId::SHARED, shared.as_str()),
                    None => (tenant.id.as_str(), tenant.pool_name(index).map_or("default", PoolName::as_str)),
                };
                if let Some(pool) = pools.get_mut(&names) {
                    pool.users.push((subject, index));
                }
            }
        }
        pools.into_values().filter(|pool| !pool.users.is_empty()).collect()
    }

    /// Compares the pool's demand with its capacity, in each region that gains demand or loses nodes during an incident.
    /// If `during` has no incident, every region with demand is compared.
    pub(super) fn compare(
        &self,
        setting: &Setting,
        usual: &Journeys,
        during: &Journeys,
    ) -> Vec<PoolFindings> {
        let mut findings = Vec::new();
        for (region, requests) in self.demand_during(setting, usual, during).into_iter().enumerate() {
            let measured = self.demands.iter().find(|demand| demand.region == region);
            let usual_demand = measured.map_or(0.0, |demand| demand.requests.round());
            let demand = requests.round();
            let nodes = setting.nodes_during(during.incident, region);
            let is_tighter = demand > usual_demand || nodes < setting.sites[region].nodes;
            if nodes > 0 && demand > 0.0 && (is_tighter || during.incident == Incident::Nothing) {
                // The capacity is the lower of the limit in the documents and the limit that the nodes have observed.
                let declared = self.declared_per_node(region).map(|each| each.saturating_mul(nodes as u32));
                let observed = measured.and_then(|demand| demand.observed_capacity);
                let capacity = declared.into_iter().chain(observed).min();
                let fits = capacity.map(|capacity| demand <= f64::from(capacity));
                findings.push(PoolFindings {
                    tenant: self.demands[0].tenant.clone(),
                    pool: self.demands[0].pool.clone(),
                    region: setting.name(region).to_owned(),
                    usual_demand,
                    demand,
                    capacity,
                    // If measurements are missing, the real demand may be higher. A shortage is then certain, but a fit is not.
                    sufficient: fits.filter(|fits| !fits || setting.has_all_demands),
                });
            }
        }
        findings
    }

    /// Returns the demand of each region during an incident. A region's measured demand is divided among the regions to which
    /// its requests move, in proportion to their rates. The share of requests that no region serves is dropped.
    fn demand_during(&self, setting: &Setting, usual: &Journeys, during: &Journeys) -> Vec<f64> {
        let moves = self.moves(setting, usual, during);
        let mut by_region = vec![0.0; setting.sites.len()];
        for demand in &self.demands {
            let rates = &moves[demand.region];
            // If no rehearsed request explains the demand of a region, it is assumed to stay there.
            if rates.is_empty() {
                by_region[demand.region] += demand.requests;
            }
            let total: f64 = rates.values().sum();
            for (to, rate) in rates {
                if let Some(to) = *to {
                    by_region[to] += demand.requests * rate / total;
                }
            }
        }
        by_region
    }

    /// Returns for each region where the requests that it normally serves go during an incident, and at which rates.
    fn moves(&self, setting: &Setting, usual: &Journeys, during: &Journeys) -> Vec<RatesByDestination> {
        let mut moves = vec![RatesByDestination::new(); setting.sites.len()];
        for (subject, index) in &self.users {
            for (clients, site) in setting.sites.iter().enumerate() {
                let Some((class, flow)) = subject.flow_near(clients, Some(*index)) else { continue };
                let [from, to] =
                    [usual, during].map(|journeys| journeys.carrier(setting, class, flow, clients));
                if let Some(from) = from {
                    let admitted = setting.admitted_shares.get(&flow.request.tenant).unwrap_or(&1.0);
                    let rate = site.rates[flow.request.tenant] * admitted;
                    *moves[from].entry(to).or_default() += rate.max(RATE_MIN);
                }
                // A region can have demand although no rehearsed request ends there, because an operator's traffic dial or
                // an overloaded region sends some. If such a region is lost, its demand follows its own clients. The rate is
                // so small that it matters only if the region has no other.
                if setting.nodes_during(during.incident, clients) == 0 {
                    *moves[clients].entry(to).or_default() += RATE_MIN * RATE_MIN;
                }
            }
        }
        moves
    }

    /// Returns how many concurrent requests each node of a region may send to the pool, if that is limited. The limit comes
    /// from the rehearsed documents, which may differ from those of the measured fleet.
    fn declared_per_node(&self, region: usize) -> Option<u32> {
        let (Subject { tenant, .. }, index) = *self.users.first()?;
        tenant.pool_at(RegionIndex::new(region)?, index)?.limits.requests_max
    }
}

/// The least rate that a tenant's requests are given. Even if none arrive, its open connections are demand that has to move.
const RATE_MIN: f64 = 1e-6;
