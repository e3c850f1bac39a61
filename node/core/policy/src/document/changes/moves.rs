//! Finds the tenants that a change takes out of some regions and into others.

use std::collections::BTreeSet;

use graticule_gossip_core::RegionName;
use graticule_node_base::RegionSet;
use graticule_node_reader::diagnostics::listed;

use crate::policy::{Fleet, Policy, Receiving, Tenant, TenantId};

/// A change of the residency of a tenant or of one of its routes that both adds and removes regions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Move {
    pub tenant: TenantId,
    /// The removed regions.
    pub left: BTreeSet<RegionName>,
    /// The added regions that can serve the tenant; without any, the remaining ones that can.
    pub destinations: BTreeSet<RegionName>,
}

impl Move {
    /// Returns the moves of all tenants that both policies have.
    pub fn between(before: &Policy, after: &Policy) -> impl Iterator<Item = Self> {
        after.tenants.iter().flat_map(move |new| {
            let old = before.tenant_by_id(&new.id).and_then(|index| before.tenant(index));
            old.map(|old| Self::of((&before.fleet, old), (&after.fleet, new))).unwrap_or_default()
        })
    }

    fn of((old_fleet, old): (&Fleet, &Tenant), (new_fleet, new): (&Fleet, &Tenant)) -> BTreeSet<Self> {
        let paths = old.routes.iter().chain(new.routes.iter()).map(|route| route.path_prefix.as_path());
        let moves = paths.chain(["/"]).filter_map(|path| {
            let mut before = names(old_fleet, old.residency_for(path).reach());
            // The region that replaces a removed one can have no node before the change.
            before.retain(|region| new_fleet.region_by_name(region).is_some());
            let after = names(new_fleet, new.residency_for(path).reach());
            if before.is_subset(&after) || after.is_subset(&before) {
                return None;
            }
            let serving = &names(new_fleet, new.served_in()) & &after;
            let destinations = if serving.is_subset(&before) { serving } else { &serving - &before };
            Some(Self { tenant: new.id.clone(), left: &before - &after, destinations })
        });
        moves.collect()
    }

    /// Says why the tenant cannot move while only these regions have a live node.
    pub fn obstacle(&self, live: &BTreeSet<RegionName>) -> Option<String> {
        let Self { tenant, destinations, .. } = self;
        if destinations.is_empty() {
            return Some(format!("`{tenant}` has no pool in its new regions"));
        }
        destinations.is_disjoint(live).then(|| {
            let regions = listed(destinations.iter().map(RegionName::as_str));
            format!("`{tenant}` cannot move to {regions}, where no node responds")
        })
    }
}

/// Returns the regions that may have the keys of a tenant's certificates.
pub fn key_regions(fleet: &Fleet, tenant: &Tenant) -> BTreeSet<RegionName> {
    match Receiving::of(tenant) {
        Some(receiving) => names(fleet, receiving.key_regions()),
        None => fleet.regions.iter().map(|region| region.name.clone()).collect(),
    }
}

fn names(fleet: &Fleet, regions: RegionSet) -> BTreeSet<RegionName> {
    regions.iter().filter_map(|index| Some(fleet.region(index)?.name.clone())).collect()
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use super::*;
    use crate::document::load;
    use crate::document::testing::{FLEET, loaded, tenant};

    fn destinations(before: &str, after: &str) -> Vec<String> {
        let [before, after] = [before, after].map(|rules| loaded(&[tenant("a", rules)]).policy);
        Move::between(&before, &after)
            .flat_map(|found| found.destinations)
            .map(|name| name.to_string())
            .collect()
    }

    #[test]
    fn move_both_adds_and_removes_regions() {
        let from_eu = |places: &str| destinations("allow = ['set:EU']", &format!("allow = [{places}]"));
        assert_eq!(from_eu("'country:US'"), ["us"]);
        assert_eq!(from_eu("'country:DE', 'set:NEAR'"), ["ch", "gb"]);
        assert!(from_eu("'country:DE'").is_empty() && from_eu("'any'").is_empty());
    }

    #[test]
    fn replacing_a_region_of_the_fleet_is_no_move() {
        let [before, after] = ["us", "west"].map(|region| {
            let fleet = Source::new("fleet.toml", FLEET.replace("us = {", &format!("{region} = {{")));
            let head = "version = 1\nid = 'a'\nmatch = [{ host = 'a.example' }]\nresidency.allow = ['any']";
            let text = format!("{head}\npools.{region}.backends = ['10.0.0.1:80']");
            load(&fleet, &[Source::new("tenants/a.toml", text)]).unwrap().policy
        });
        assert_eq!(Move::between(&before, &after).next(), None);
    }

    #[test]
    fn route_can_move_by_itself() {
        let rules = |place: &str| {
            format!("allow = ['any']\n[[route]]\npath_prefix = '/x'\nresidency.allow = ['{place}']")
        };
        assert_eq!(destinations(&rules("set:EU"), &rules("country:US")), ["us"]);
    }
}
