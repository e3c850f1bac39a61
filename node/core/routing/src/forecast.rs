//! Estimates the effect of draining nodes: where their requests go, how the load of other regions
//! changes, and which tenants cannot be served.
//!
//! The estimate assumes that all nodes of a region have the same capacity, that all requests cost the
//! same, and that clients are in the region that currently serves them.

use std::collections::BTreeMap;

use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_mesh::mesh::{Cost, rtt_by_distance};
use graticule_node_policy::policy::{Permission, Policy, Tenant, TenantIndex};

/// The load and number of nodes in one region.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct RegionNodes {
    /// The mean load of the nodes: 0 is idle, 1 is at the limit.
    pub load: f32,
    /// The number of serving nodes that stay.
    pub staying: usize,
    /// The number of serving nodes that leave.
    pub leaving: usize,
}

/// The rate at which a region serves requests of one tenant.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct ServedRate {
    pub tenant: TenantIndex,
    /// The region that serves the requests.
    pub region: RegionIndex,
    /// Requests per second.
    pub per_second: f64,
}

/// The estimated effect.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Forecast {
    /// Requests per second that move to another region, by the region that serves them before and after.
    pub moves: BTreeMap<(RegionIndex, RegionIndex), f64>,
    /// The load of each region afterwards, by [`RegionIndex`].
    pub loads: Vec<f32>,
    /// Tenants with requests that cannot be served anywhere afterwards.
    pub refused: Vec<TenantIndex>,
}

/// Estimates the effect of nodes leaving. `nodes` has an entry for each region of `policy`.
/// `has_backend` returns whether a tenant has a healthy backend in a region where it has a pool.
pub fn forecast(
    policy: &Policy,
    nodes: &[RegionNodes],
    served: &[ServedRate],
    has_backend: impl Fn(TenantIndex, RegionIndex) -> bool,
) -> Forecast {
    let regions = |is_open: fn(&RegionNodes) -> bool| {
        let open = nodes.iter().enumerate().filter(|(_, nodes)| is_open(nodes));
        open.filter_map(|(at, _)| RegionIndex::new(at)).collect::<RegionSet>()
    };
    let before = regions(|nodes| nodes.staying + nodes.leaving > 0);
    let after = regions(|nodes| nodes.staying > 0);
    let able = |tenant: TenantIndex, document: &Tenant, open: RegionSet| -> RegionSet {
        if document.all_pools().next().is_none() {
            return document.served_in().intersection(open);
        }
        let pools = document.pool_indexes().map(|index| document.regions_of(index));
        let pools = pools.fold(RegionSet::EMPTY, RegionSet::union);
        pools.intersection(open).iter().filter(|region| has_backend(tenant, *region)).collect()
    };
    let mut forecast = Forecast { loads: remaining_loads(nodes), ..Forecast::default() };
    let documents =
        policy.tenants.iter().enumerate().map(|(at, document)| (TenantIndex(at as u32), document));
    for (tenant, document) in documents {
        let able_after = able(tenant, document, after);
        let is_refused = |permission: &Permission| permission.all.intersection(able_after).is_empty();
        if document.permissions().any(is_refused) {
            let able_before = able(tenant, document, before);
            let was_served = |permission: &Permission| !permission.all.intersection(able_before).is_empty();
            if document.permissions().any(|permission| is_refused(permission) && was_served(permission)) {
                forecast.refused.push(tenant);
            }
        }
    }
    for ServedRate { tenant, region: from, per_second } in served.iter().copied() {
        let Some(document) = policy.tenant(tenant).filter(|_| !after.contains(from)) else { continue };
        let tiers = &document.residency.permission.tiers;
        let able = able(tenant, document, after);
        let tier = tiers.iter().map(|tier| tier.intersection(able)).find(|tier| !tier.is_empty());
        let nearest =
            tier.and_then(|tier| tier.iter().min_by_key(|region| cost(policy, nodes, from, *region)));
        if let Some(to) = nearest {
            *forecast.moves.entry((from, to)).or_default() += per_second;
        }
    }
    add_moved_load(&mut forecast, nodes, served);
    forecast
}

/// Returns the load of each region after its remaining nodes have taken over the load of those that
/// leave.
fn remaining_loads(nodes: &[RegionNodes]) -> Vec<f32> {
    let remaining = |nodes: &RegionNodes| match nodes.staying {
        0 => 0.0,
        staying => nodes.load * (staying + nodes.leaving) as f32 / staying as f32,
    };
    nodes.iter().map(remaining).collect()
}

/// Adds the load of leaving nodes to the regions that their requests move to.
fn add_moved_load(forecast: &mut Forecast, nodes: &[RegionNodes], served: &[ServedRate]) {
    for ((from, to), per_second) in &forecast.moves {
        let total: f64 =
            served.iter().filter(|served| served.region == *from).map(|served| served.per_second).sum();
        let (Some(before), Some(staying)) =
            (nodes.get(from.position()), nodes.get(to.position()).map(|nodes| nodes.staying))
        else {
            continue;
        };
        if total > 0.0 && staying > 0 {
            let moved = f64::from(before.load) * before.leaving as f64 * per_second / total;
            forecast.loads[to.position()] += (moved / staying as f64) as f32;
        }
    }
}

fn cost(policy: &Policy, nodes: &[RegionNodes], from: RegionIndex, to: RegionIndex) -> Cost {
    let place = |region| policy.fleet.region(region).map(|region| region.coordinates);
    let load = nodes.get(to.position()).map_or(0.0, |nodes| nodes.load);
    place(from).zip(place(to)).map_or(Cost::MAX, |(from, to)| Cost::of(rtt_by_distance(from, to), load))
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::testing::{country, document, permission, policy, region};

    use super::*;

    fn nodes(load: f32, staying: usize, leaving: usize) -> RegionNodes {
        RegionNodes { load, staying, leaving }
    }

    fn served(tenant: u32, at: usize, per_second: f64) -> ServedRate {
        ServedRate { tenant: TenantIndex(tenant), region: region(at), per_second }
    }

    fn loads(forecast: &Forecast) -> Vec<String> {
        forecast.loads.iter().map(|load| format!("{load:.2}")).collect()
    }

    #[test]
    fn remaining_nodes_take_over_the_load_of_their_region() {
        let policy = policy(2, vec![document("a", &[&[0, 1]])]);
        let forecast =
            forecast(&policy, &[nodes(0.4, 2, 2), nodes(0.1, 1, 0)], &[served(0, 0, 100.0)], |_, _| true);
        assert_eq!(loads(&forecast), ["0.80", "0.10"]);
        assert!(forecast.moves.is_empty() && forecast.refused.is_empty(), "{forecast:?}");
    }

    #[test]
    fn requests_of_an_empty_region_move_to_the_nearest_of_the_first_tier() {
        // Regions are a degree apart: from 1, both 0 and 2 are near, and 3 is further.
        let tenants = vec![document("a", &[&[1], &[3], &[0]]), document("b", &[&[1, 2, 3]])];
        let fleet = [nodes(0.1, 1, 0), nodes(0.5, 0, 2), nodes(0.2, 2, 0), nodes(0.3, 1, 0)];
        let served = [served(0, 1, 30.0), served(1, 1, 70.0), served(1, 2, 5.0)];
        let forecast = forecast(&policy(4, tenants), &fleet, &served, |_, _| true);
        let moves: Vec<_> = forecast.moves.into_iter().collect();
        assert_eq!(moves, [((region(1), region(2)), 70.0), ((region(1), region(3)), 30.0)]);
        // The load of one node moves: 0.7 of it to two nodes, and 0.3 to one.
        let loads: Vec<_> = forecast.loads.iter().map(|load| format!("{load:.2}")).collect();
        assert_eq!(loads, ["0.10", "0.00", "0.55", "0.60"]);
        assert!(forecast.refused.is_empty());
    }

    #[test]
    fn tenants_without_another_permitted_region_are_refused() {
        let mut by_client = document("by-client", &[&[0, 1]]);
        by_client.residency.by_client = vec![([country("CH")].into_iter().collect(), permission(&[&[1]]))];
        let tenants = vec![
            by_client,
            document("elsewhere", &[&[0]]),
            document("falls-back", &[&[1], &[0]]),
            document("only", &[&[1]]),
            document("sick-elsewhere", &[&[0, 1]]),
            document("was-refused", &[&[2]]),
        ];
        let fleet = [nodes(0.1, 1, 0), nodes(0.5, 0, 1), nodes(0.0, 0, 0)];
        let policy = policy(3, tenants);
        let sick = policy.tenant_by_id(&"sick-elsewhere".parse().unwrap()).unwrap();
        let forecast = forecast(&policy, &fleet, &[], |tenant, at| tenant != sick || at == region(1));
        let refused: Vec<_> =
            forecast.refused.iter().map(|tenant| policy.tenant(*tenant).unwrap().id.to_string()).collect();
        assert_eq!(refused, ["by-client", "only", "sick-elsewhere"]);
    }
}
