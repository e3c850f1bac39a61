//! Resolves a tenant's document in a fleet: places become regions and countries.
//!
//! This never fails, and is conservative: places that the fleet does not define permit nothing. So a
//! document that was valid in an earlier fleet remains safe in a later one.

use std::sync::Arc;

use graticule_geo::{CountrySet, Label, Place, SetName};
use graticule_gossip_core::RegionName;

use super::diagnostics::{Diagnostics, Located, Location, listed};
use super::fleet::{FleetDocument, FleetNames};
use super::tenant::{
    ByRegion, ClientRule, PermissionRules, PermittedPlaces, RawContentRule, Rules, TenantDocument,
    UnknownClientRule,
};
use crate::policy::{
    ContentRule, NamedPools, Permission, Pool, PoolIndex, PoolName, PoolShare, Receive, Residency, Route,
    Tenant, TrafficSplit, UnknownLocation,
};
use crate::{RegionIndex, RegionSet};

/// Reports every region, set and label of `document` that the fleet does not define.
pub(super) fn check_names(document: &TenantDocument, names: &FleetNames, diagnostics: &Diagnostics) {
    let routes = document.routes.iter().map(|route| &route.rules);
    for rules in routes.chain([&document.residency]) {
        rules.places().for_each(|place| check_place(place, names, diagnostics));
        if let Some(home) = &rules.home {
            check_region(&home.value, names, diagnostics, home.location);
        }
    }
    let further = document.named_pools.values().flat_map(|at| &at.value);
    document
        .pools
        .iter()
        .chain(further)
        .for_each(|(region, pool)| check_region(region, names, diagnostics, pool.location));
}

fn check_region(region: &RegionName, names: &FleetNames, diagnostics: &Diagnostics, location: Location) {
    if !names.regions.contains(region) {
        diagnostics.unknown(
            location,
            "region",
            region.as_str(),
            names.regions.iter().map(RegionName::as_str),
        );
    }
}

fn check_place(place: &Located<Place>, names: &FleetNames, diagnostics: &Diagnostics) {
    match &place.value {
        Place::Set(set) if !names.sets.contains(set) => {
            diagnostics.unknown(place.location, "set", set.as_str(), names.sets.iter().map(SetName::as_str));
        }
        Place::Label(label) if !names.labels.contains(label) => {
            let known = names.labels.iter().map(Label::as_str);
            diagnostics.unknown(place.location, "label", label.as_str(), known);
        }
        Place::Country(_) | Place::Set(_) | Place::Label(_) => {}
    }
}

/// Resolves `document` in `fleet`, and reports rules that cannot be satisfied.
pub(super) fn resolve(document: &TenantDocument, fleet: &FleetDocument, diagnostics: &Diagnostics) -> Tenant {
    let mut routes: Vec<Route> = document
        .routes
        .iter()
        .map(|route| Route {
            path_prefix: route.path_prefix.value.clone(),
            residency: residency(&route.rules, fleet, diagnostics),
        })
        .collect();
    routes.sort_by(|a, b| {
        let key = |route: &Route| std::cmp::Reverse(route.path_prefix.as_str().len());
        (key(a), &a.path_prefix).cmp(&(key(b), &b.path_prefix))
    });
    let pools = pools(&document.pools, fleet);
    let named: Vec<NamedPools> = document
        .named_pools
        .iter()
        .map(|(name, at)| {
            let pools = self::pools(&at.value, fleet);
            NamedPools {
                name: name.clone(),
                regions: pools.iter().map(|(region, _)| *region).collect(),
                pools,
            }
        })
        .collect();
    let tenant = Tenant {
        claims: document.claims.iter().map(|claim| claim.value.clone()).collect(),
        id: document.id.value.clone(),
        version: document.version(),
        residency: residency(&document.residency, fleet, diagnostics),
        routes,
        pool_regions: pools.iter().map(|(region, _)| *region).collect(),
        pools,
        content: document.content.iter().map(|rule| content_rule(rule, &named)).collect(),
        named,
        expose_region: document.expose_region,
        redirect_http: document.redirect_http,
        informational: document.informational,
        limits: document.limits,
        budgets: document.budgets.iter().map(|budget| budget.value.clone()).collect(),
        addresses: document.addresses,
        gate: document.gate.as_ref().map(|written| Arc::clone(&written.gate)),
    };
    // Invalid rules do not show which pools are needed.
    if !diagnostics.has_errors() {
        check_pools(document, &tenant, fleet, diagnostics);
    }
    tenant
}

fn pools(written: &ByRegion, fleet: &FleetDocument) -> Vec<(RegionIndex, Pool)> {
    let known = |(region, at): (&RegionName, &Located<Box<Pool>>)| {
        Some((fleet.fleet().region_by_name(region)?, Pool::clone(&at.value)))
    };
    let mut pools: Vec<_> = written.iter().filter_map(known).collect();
    // A vector reserves room for at least four, and most tenants have one.
    pools.shrink_to_fit();
    pools
}

fn content_rule(rule: &RawContentRule, named: &[NamedPools]) -> ContentRule {
    let index = |name: &Option<PoolName>| match name {
        None => Some(PoolIndex::UNNAMED),
        // The number of names is limited, so the index fits.
        Some(name) => named.iter().position(|known| known.name == *name).map(|at| PoolIndex(at as u8 + 1)),
    };
    let share =
        |(name, weight): &(Option<PoolName>, u32)| Some(PoolShare { pool: index(name)?, weight: *weight });
    let split = TrafficSplit::new(rule.shares.iter().filter_map(share));
    ContentRule { condition: rule.condition.clone(), split }
}

/// Warns about permitted regions without a pool, and about pools that no rule permits.
fn check_pools(document: &TenantDocument, tenant: &Tenant, fleet: &FleetDocument, diagnostics: &Diagnostics) {
    let all_rules = tenant.routes.iter().map(|route| &route.residency).chain([&tenant.residency]);
    let permitted = all_rules.map(Residency::reach).fold(RegionSet::EMPTY, RegionSet::union);
    let without_pool = permitted.difference(tenant.pool_regions);
    if !without_pool.is_empty() {
        let regions = fleet.fleet().regions.iter().enumerate();
        let named =
            regions.filter(|(at, _)| RegionIndex::new(*at).is_some_and(|index| without_pool.contains(index)));
        let message = format!("no pool in {}", listed(named.map(|(_, region)| region.name.as_str())));
        diagnostics.warn(
            document.residency.location,
            message,
            "the rules permit these regions: add pools, or `deny` them",
        );
    }
    let named = document.named_pools.values().flat_map(|at| &at.value);
    for (name, pool) in document.pools.iter().chain(named) {
        if fleet.fleet().region_by_name(name).is_some_and(|index| !permitted.contains(index)) {
            let message = format!("no rule permits `{name}`, so this pool is never used");
            diagnostics.warn(pool.location, message, "permit the region, or remove the pool");
        }
    }
}

fn residency(rules: &Rules, fleet: &FleetDocument, diagnostics: &Diagnostics) -> Residency {
    let denied = &rules.other_clients.deny;
    let permission = permission(&rules.other_clients, &[], fleet);
    let client = |rule: &ClientRule| {
        let countries = countries(&rule.when, fleet);
        Some((countries?, self::permission(&rule.permission, denied, fleet)))
    };
    let by_client: Option<Vec<(CountrySet, Permission)>> = rules.by_client.iter().map(client).collect();
    // A rule whose clients are unknown may have been intended as a prohibition, so nothing is permitted
    // to any client.
    let (permission, by_client) = match by_client {
        Some(by_client) => (permission, by_client),
        None => (Permission::new([]), Vec::new()),
    };
    let residency = Residency {
        unknown: unknown(rules, &permission, fleet, diagnostics),
        receive: if rules.exclusive_hosts.is_some() { Receive::Allowed } else { Receive::Any },
        permission,
        by_client,
    };
    check_permitted_regions(rules, &residency, diagnostics);
    residency
}

fn check_permitted_regions(rules: &Rules, residency: &Residency, diagnostics: &Diagnostics) {
    if residency.reach().is_empty() {
        diagnostics.error_with(
            rules.other_clients.location,
            "these rules permit no region of the fleet",
            "permit a country, set or label that a region is in, and do not deny all of them",
        );
        return;
    }
    let clients = rules.by_client.iter().map(|rule| &rule.permission);
    let written = std::iter::once(&rules.other_clients).chain(clients);
    let resolved = std::iter::once(&residency.permission)
        .chain(residency.by_client.iter().map(|(_, resolved)| resolved));
    for (written, resolved) in written.zip(resolved) {
        // An empty list states explicitly that such clients are not served.
        if resolved.all.is_empty() && !written.allow.is_explicitly_empty() {
            let help = "write `allow = []` if such clients are not to be served";
            diagnostics.warn(written.location, "this permits no region of the fleet", help);
        }
    }
}

fn unknown(
    rules: &Rules,
    permission: &Permission,
    fleet: &FleetDocument,
    diagnostics: &Diagnostics,
) -> UnknownLocation {
    let Some(home) = &rules.home else { return UnknownLocation::Refuse };
    let index = fleet.fleet().region_by_name(&home.value);
    match index.filter(|index| permission.all.contains(*index)) {
        Some(index) if rules.unknown == UnknownClientRule::Home => UnknownLocation::Home(index),
        Some(_) => UnknownLocation::Refuse,
        None => {
            let message = format!("the home region `{}` is not permitted by these rules", home.value);
            diagnostics.error_with(
                home.location,
                message,
                "choose a region that `allow` or `fallback` permits",
            );
            UnknownLocation::Refuse
        }
    }
}

/// Returns the tiers of `rules`, without the regions that they deny and those that the enclosing rules
/// deny (`denied`).
fn permission(rules: &PermissionRules, denied: &[Located<Place>], fleet: &FleetDocument) -> Permission {
    let deny = regions(rules.deny.iter().chain(denied), fleet);
    let tiers = std::iter::once(&rules.allow).chain(&rules.fallback).map(|reach| match reach {
        PermittedPlaces::Anywhere => Some(fleet.regions_where(|_| true)),
        PermittedPlaces::Places(places) => regions(places, fleet),
    });
    match (tiers.collect::<Option<Vec<RegionSet>>>(), deny) {
        (Some(tiers), Some(deny)) => Permission::new(tiers.into_iter().map(|tier| tier.difference(deny))),
        _ => Permission::new([]),
    }
}

/// Returns the regions in any of `places`; `None` if the fleet does not define one of them.
fn regions<'p>(
    places: impl IntoIterator<Item = &'p Located<Place>>,
    fleet: &FleetDocument,
) -> Option<RegionSet> {
    let mut sets = places.into_iter().map(|place| fleet.regions_in(&place.value));
    sets.try_fold(RegionSet::EMPTY, |all, set| Some(all.union(set?)))
}

/// Returns the countries in any of `places`; `None` if the fleet does not define one of them.
fn countries(places: &[Located<Place>], fleet: &FleetDocument) -> Option<CountrySet> {
    let sets = places.iter().map(|place| fleet.countries_in(&place.value));
    sets.collect::<Option<Vec<_>>>().map(|sets| sets.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests;
