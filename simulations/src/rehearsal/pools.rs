//! Moves the measured demand of each pool to where an incident sends its requests, and compares it with the capacity there.

use std::collections::BTreeMap;

use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::{PoolIndex, PoolName};
use graticule_node_routing::pool::PoolId;

use super::effects::Subject;
use super::findings::PoolFindings;
use super::journeys::Journeys;
use super::setting::{Demand, Incident, Setting};

/// A pool whose demand is known.
#[derive(Default)]
pub(super) struct MeasuredPool<'p> {
    /// At most one for each region.
    demands: Vec<&'p Demand>,
    /// The tenants that use it, with its index among their pools.
    users: Vec<(&'p Subject<'p>, PoolIndex)>,
}

impl<'p> MeasuredPool<'p> {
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

    /// Returns the regions where an incident leaves it less room; without an incident, all that have demand.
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
                    // Demand that was not measured can only add to it.
                    sufficient: fits.filter(|fits| !fits || setting.has_all_demands),
                });
            }
        }
        findings
    }

    /// Returns the demand by region. That of each region is divided like the requests that it usually serves.
    fn demand_during(&self, setting: &Setting, usual: &Journeys, during: &Journeys) -> Vec<f64> {
        let moves = self.moves(setting, usual, during);
        let mut by_region = vec![0.0; setting.sites.len()];
        for demand in &self.demands {
            let rates = &moves[demand.region];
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

    /// Returns the rates of requests by the region that usually gets them, and by the one that does now, if any.
    fn moves(
        &self,
        setting: &Setting,
        usual: &Journeys,
        during: &Journeys,
    ) -> Vec<BTreeMap<Option<usize>, f64>> {
        let mut moves = vec![BTreeMap::<Option<usize>, f64>::new(); setting.sites.len()];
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
                // Dials and spills bring demand to regions that no journey ends in. It is not lost with them.
                if setting.nodes_during(during.incident, clients) == 0 {
                    *moves[clients].entry(to).or_default() += RATE_MIN * RATE_MIN;
                }
            }
        }
        moves
    }

    /// Goes by the rehearsed documents, which may differ from those of the measured fleet.
    fn declared_per_node(&self, region: usize) -> Option<u32> {
        let (Subject { tenant, .. }, index) = *self.users.first()?;
        tenant.pool_at(RegionIndex::new(region)?, index)?.limits.requests_max
    }
}

/// Open connections are demand even while no request arrives.
const RATE_MIN: f64 = 1e-6;
