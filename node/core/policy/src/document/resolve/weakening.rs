//! Finds where a tenant's own residency rules permit more than those of its plan.
//!
//! Countries are compared as well as regions, so that a region which is added later changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_geo::{Country, CountrySet, Place};
use graticule_node_base::RegionSet;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::{Cause, Diagnostic, Diagnostics, Located, Location};

use super::Resolver;
use crate::document::fleet::FleetDocument;
use crate::document::placeholder::SPECIMEN_ID;
use crate::document::tenant::{PermissionRules, PermittedPlaces, Rules, TenantDocument};
use crate::document::written_residency;
use crate::policy::{
    Permission, Receive, Residency, Route, UnknownLocation, WrittenPermission, WrittenResidency, WrittenTable,
};
use crate::prefix_match::{PrefixMatch, depth, unpadded};

/// The first thing that a tenant's rules permit, and those of its plan do not. The plan's `specimen` has its rules.
pub(in crate::document) struct Weakening {
    pub(in crate::document) location: Location,
    pub(in crate::document) message: String,
}

impl Weakening {
    pub(in crate::document) const HELP_IF_BINDING: &str = "permit only what the plan permits, choose another plan, or give the plan `residency.binding = false`";

    /// Returns the warning for a tenant that weakens its plan. It is a hazard if the plan binds the tenant.
    pub(in crate::document) fn warning(
        document: &TenantDocument,
        specimen: &TenantDocument,
        fleet: &FleetDocument,
    ) -> Option<Diagnostic> {
        let Self { location, message } = Self::find(document, specimen, &[], fleet)?;
        let plan = specimen.body.plan.as_ref()?;
        let diagnostics = document.diagnostics();
        // The hazard stays the same while the excess shrinks, or the fleet grows. `Admission` refuses further places.
        let cause = Cause::LostProtections(Box::new([format!("residency of plan `{}`", plan.name)]));
        if document.is_within_plan() {
            let help = "with `within_plan`, permit only what the plan permits";
            diagnostics.hazard_of(cause, location, &message, help.to_owned());
        } else if plan.is_binding {
            diagnostics.hazard_of(cause, location, &message, Self::HELP_IF_BINDING.to_owned());
        } else {
            diagnostics.warn(location, message, "the plan permits this with `residency.binding = false`");
        }
        diagnostics.into_diagnostics().pop()
    }

    /// Returns the general rules and the routes that permit only what both the tenant and its plan do, and their
    /// written form.
    pub(super) fn removed(
        document: &TenantDocument,
        specimen: &TenantDocument,
        fleet: &FleetDocument,
    ) -> (Residency, Vec<Route>, WrittenResidency) {
        let [own, of_plan] = Tables::with_plan(document, specimen, fleet);
        let mut written = BTreeMap::<Option<PathPrefix>, WrittenTable>::new();
        let mut common = |prefix: Option<&PathPrefix>| {
            let path = prefix.map_or("", PathPrefix::as_str);
            let table = own.for_path(path);
            let bounds: Vec<_> = of_plan.for_spellings(path).collect();
            let rules =
                bounds.iter().fold(table.residency.clone(), |rules, bound| rules.within(&bound.residency));
            written.insert(prefix.cloned(), table.written_within(&bounds, &rules, fleet));
            rules
        };
        let prefixes: BTreeSet<_> =
            own.routes.iter().chain(&of_plan.routes).map(|(prefix, _)| prefix).collect();
        let general = common(None);
        let routes = prefixes
            .into_iter()
            .map(|prefix| Route { path_prefix: prefix.clone(), residency: common(Some(prefix)) })
            .collect();
        (general, routes, WrittenResidency(Some(Arc::new(written))))
    }

    /// Compares all paths and clients. What one of the versions `held` permits is no weakening.
    pub(in crate::document) fn find(
        document: &TenantDocument,
        specimen: &TenantDocument,
        held: &[&TenantDocument],
        fleet: &FleetDocument,
    ) -> Option<Self> {
        let plan = specimen.body.plan.as_ref()?;
        if document.all_rules().all(|rules| rules.location.is_inherited()) {
            return None;
        }
        let resolver =
            Resolver { fleet, models: document.models.as_ref(), diagnostics: &Diagnostics::new("") };
        let [own, of_plan] = Tables::with_plan(document, specimen, fleet);
        let held: Vec<_> = held.iter().map(|old| Tables::of(old, &resolver, Role::Bound)).collect();
        let routes = held.iter().chain([&own, &of_plan]).flat_map(|tables| &tables.routes);
        let paths: BTreeSet<_> = routes.map(|(prefix, _)| prefix.as_str()).chain([""]).collect();
        paths.into_iter().find_map(|path| {
            let table = own.for_path(path);
            let excess = of_plan.for_spellings(path).find_map(|bound| {
                let bounds: Vec<_> = held.iter().map(|tables| tables.for_path(path)).chain([bound]).collect();
                table.excess(&bounds, &resolver)
            })?;
            let binding = if plan.is_binding { "binding " } else { "" };
            let at_path = if path.is_empty() { String::new() } else { format!(" at `{path}`") };
            let message = format!(
                "these rules weaken the {binding}residency of plan `{}`: they permit {excess}{at_path}",
                plan.name
            );
            Some(Self { location: table.location, message })
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Compared,
    Bound,
}

/// All tables of rules of one document.
struct Tables {
    general: Table,
    routes: Vec<(PathPrefix, Table)>,
}

struct Table {
    location: Location,
    residency: Residency,
    written: WrittenTable,
    /// For each client rule.
    countries_by_client: Vec<Countries>,
    /// For all other clients.
    countries: Countries,
}

/// The countries in which a region without labels would be permitted.
#[derive(Default)]
struct Countries {
    is_any: bool,
    listed: CountrySet,
    denied: CountrySet,
}

/// What a table permits to some clients.
#[derive(Clone, Copy)]
struct Permitted<'t> {
    permission: &'t Permission,
    countries: &'t Countries,
}

impl Tables {
    /// Returns the tables of a tenant and of its plan. All rules are applied to the providers of the tenant.
    fn with_plan(document: &TenantDocument, specimen: &TenantDocument, fleet: &FleetDocument) -> [Self; 2] {
        let resolver =
            Resolver { fleet, models: document.models.as_ref(), diagnostics: &Diagnostics::new("") };
        let mut of_plan = Self::of(specimen, &resolver, Role::Bound);
        of_plan.replace_id(document.id().as_str());
        [Self::of(document, &resolver, Role::Compared), of_plan]
    }

    fn of(document: &TenantDocument, resolver: &Resolver<'_>, role: Role) -> Self {
        let table = |rules: &Rules| {
            let countries =
                |own: &PermissionRules| Countries::of(own, &rules.other_clients.deny, resolver.fleet, role);
            Table {
                location: rules.location,
                residency: resolver.residency(rules),
                written: written_residency::table(rules),
                countries_by_client: rules.by_client.iter().map(|rule| countries(&rule.permission)).collect(),
                countries: countries(&rules.other_clients),
            }
        };
        let routes =
            document.routes.iter().map(|route| (route.path_prefix.value.clone(), table(&route.rules)));
        Self { general: table(&document.residency), routes: routes.collect() }
    }

    /// Turns the paths of a plan into those of a tenant.
    fn replace_id(&mut self, id: &str) {
        for (prefix, _) in &mut self.routes {
            if let Some(own) = PathPrefix::new(&prefix.as_path().replace(SPECIMEN_ID, id)) {
                *prefix = own;
            }
        }
    }

    fn for_path(&self, path: &str) -> &Table {
        let matching = self.routes.iter().filter(|(prefix, _)| prefix.matches(path));
        matching.max_by_key(|(prefix, _)| prefix.as_str().len()).map_or(&self.general, |(_, table)| table)
    }

    /// Returns the table for `path`, and those of the deeper routes whose prefix some backends read it as.
    fn for_spellings<'t>(&'t self, path: &'t str) -> impl Iterator<Item = &'t Table> {
        let matching = self.routes.iter().filter(|(prefix, _)| prefix.matches(path));
        let exact_depth = matching.map(|(prefix, _)| depth(prefix)).max().unwrap_or(0);
        let similar = self.routes.iter().filter(move |(prefix, _)| {
            depth(prefix) > exact_depth && PrefixMatch::of(&unpadded(prefix), path).is_some()
        });
        std::iter::once(self.for_path(path)).chain(similar.map(|(_, table)| table))
    }
}

impl Table {
    /// Describes the first thing that it permits, and none of `bounds` does.
    fn excess(&self, bounds: &[&Self], resolver: &Resolver<'_>) -> Option<String> {
        let all = || bounds.iter().copied().chain([self]);
        let named: CountrySet = all()
            .flat_map(|table| &table.residency.by_client)
            .flat_map(|(countries, _)| countries.iter())
            .collect();
        let mut compared = BTreeSet::new();
        for client in [None].into_iter().chain(named.iter().map(Some)) {
            // One country stands for all to which the same rules apply.
            if !compared.insert(all().map(|table| table.rule_for(client)).collect::<Vec<_>>()) {
                continue;
            }
            let bounds: Vec<_> = bounds.iter().map(|bound| bound.permitted_for(client)).collect();
            if let Some(places) = self.permitted_for(client).excess(&bounds, resolver) {
                return Some(match client {
                    Some(country) => format!("{places} for clients from {country}"),
                    None => places,
                });
            }
        }
        let for_unknown = bounds.iter().map(|bound| bound.residency.regions_for_unknown());
        let further = for_unknown.fold(self.residency.regions_for_unknown(), RegionSet::difference);
        if !further.is_empty() {
            return Some(format!("{} for clients from unknown countries", resolver.listed(further)));
        }
        let receive = self.residency.receive;
        let excess =
            if receive == Receive::Any { "`receive = \"any\"`" } else { "cleartext in other regions" };
        bounds.iter().all(|bound| bound.residency.receive > receive).then(|| excess.to_owned())
    }

    /// Returns the written form of `common`, which it and all `bounds` permit. That has one client rule for each country.
    fn written_within(&self, bounds: &[&Self], common: &Residency, fleet: &FleetDocument) -> WrittenTable {
        let permission = |client: Option<Country>| {
            let own = self.written_for(client).clone();
            bounds.iter().fold(own, |own, bound| own.confined_to(bound.written_for(client)))
        };
        let countries = common.by_client.iter().flat_map(|(countries, _)| countries.iter());
        let home = match common.unknown {
            UnknownLocation::Home(home) if !common.by_client.is_empty() => fleet.fleet().region(home),
            _ => None,
        };
        WrittenTable {
            permission: permission(None),
            by_client: countries
                .map(|country| (vec![Place::Country(country)], permission(Some(country))))
                .collect(),
            home: home.map(|region| region.name.clone()),
        }
    }

    fn written_for(&self, client: Option<Country>) -> &WrittenPermission {
        self.rule_for(client).map_or(&self.written.permission, |at| &self.written.by_client[at].1)
    }

    /// Returns the position of the rule for a country; `None` stands for those that no rule names.
    fn rule_for(&self, client: Option<Country>) -> Option<usize> {
        let client = client?;
        self.residency.by_client.iter().position(|(countries, _)| countries.contains(client))
    }

    fn permitted_for(&self, client: Option<Country>) -> Permitted<'_> {
        match self.rule_for(client) {
            Some(at) => Permitted {
                permission: &self.residency.by_client[at].1,
                countries: &self.countries_by_client[at],
            },
            None => Permitted { permission: &self.residency.permission, countries: &self.countries },
        }
    }
}

impl Permitted<'_> {
    fn excess(self, bounds: &[Self], resolver: &Resolver<'_>) -> Option<String> {
        let further =
            bounds.iter().map(|bound| bound.permission.all).fold(self.permission.all, RegionSet::difference);
        if !further.is_empty() {
            return Some(resolver.listed(further));
        }
        let mut providers = self.permission.providers.iter().map(|(name, _)| name);
        if let Some(name) =
            providers.find(|name| bounds.iter().all(|bound| bound.permission.provider_tier(name).is_none()))
        {
            return Some(format!("the provider `{name}`"));
        }
        if self.countries.is_any && bounds.iter().all(|bound| !bound.countries.is_any) {
            return Some("future regions in any country".to_owned());
        }
        let denied = bounds.iter().flat_map(|bound| bound.countries.denied.iter());
        let country = self.countries.listed.iter().chain(denied).find(|country| {
            self.countries.contains(*country)
                && bounds.iter().all(|bound| !bound.countries.contains(*country))
        })?;
        Some(format!("future regions in {country}"))
    }
}

impl Countries {
    /// `denied` is what the enclosing rules deny.
    fn of(rules: &PermissionRules, denied: &[Located<Place>], fleet: &FleetDocument, role: Role) -> Self {
        let denied = rules.deny.iter().chain(denied).filter_map(|place| fleet.countries_in(&place.value));
        let mut countries = Self { denied: denied.flatten().collect(), ..Self::default() };
        for tier in rules.fallback.iter().chain([&rules.allow]) {
            let PermittedPlaces::Places(places) = tier else {
                countries.is_any = true;
                continue;
            };
            for place in places {
                countries.listed.extend(fleet.countries_in(&place.value).into_iter().flatten());
                // A tenant may narrow a label by naming the countries of some of its regions.
                if role == Role::Bound && matches!(place.value, Place::Label(_)) {
                    let regions = fleet.regions_in(&place.value).unwrap_or(RegionSet::EMPTY);
                    countries
                        .listed
                        .extend(regions.iter().filter_map(|at| Some(fleet.fleet().region(at)?.country)));
                }
            }
        }
        countries
    }

    fn contains(&self, country: Country) -> bool {
        (self.is_any || self.listed.contains(country)) && !self.denied.contains(country)
    }
}

#[cfg(test)]
mod tests;
