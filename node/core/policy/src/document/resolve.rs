//! Resolves a tenant's document in a fleet: places become regions and countries.
//!
//! This never fails, and is conservative: places that the fleet does not define permit nothing. So a
//! document that was valid in an earlier fleet remains safe in a later one.

use std::sync::Arc;

use graticule_geo::{CountrySet, Place};
use graticule_gossip_core::RegionName;
use graticule_node_base::network_set::NetworkSet;
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_reader::diagnostics::{Diagnostics, Located, listed};

use super::fleet::FleetDocument;
use super::tenant::models::ModelsDocument;
use super::tenant::{
    ClientRule, PermissionRules, PermittedPlaces, RawContentRule, RouteRules, Rules, TenantBody,
    TenantDocument, UnknownClientRule, pool,
};
use crate::policy::{
    Ask, ContentRule, Gate, Indexed, Inherited, NamedPools, Permission, PermittedCountries, Pin, PoolIndex,
    PoolName, PoolShare, Portal, Primary, Receive, Receiving, Residency, Route, SimilarPaths, SpillScope,
    Tenant, TenantSettings, TrafficSplit, UnknownLocation, WrittenResidency,
};

mod model_budgets;
mod model_names;
mod names;
mod pins;
mod providers;
mod splits;
mod weakening;

pub(super) use names::check_names;
pub(super) use weakening::Weakening;

/// Resolves `document` in `fleet`, and reports rules that cannot be satisfied.
pub(super) fn resolve(document: &TenantDocument, fleet: &FleetDocument, diagnostics: &Diagnostics) -> Tenant {
    let resolver = Resolver { fleet, models: document.models.as_ref(), diagnostics };
    let tenant = with_settings(document, Arc::new(resolver.settings(document)));
    resolver.check_inherited_routes(document);
    resolver.check_authorizers(document, &tenant);
    model_budgets::check(document, fleet.fleet(), diagnostics);
    if let Some(models) = &document.models {
        model_names::check(models, fleet.fleet(), diagnostics);
    }
    // Invalid rules do not show which pools are needed.
    if !diagnostics.has_errors() {
        resolver.warn_about_missing_pools(document, &tenant);
        resolver.check_receiving_regions(document, &tenant);
        resolver.warn_without_portal_region(document, &tenant);
        resolver.warn_about_unused_pools(document, tenant.permitted_regions());
        resolver.warn_about_unusable_primary(document, &tenant);
        splits::warn_about_uneven_regions(&resolver, document, &tenant);
        if let Some(models) = &document.models {
            providers::warn_about_unusable_models(
                models,
                document.residency.location,
                &tenant,
                fleet.fleet(),
                diagnostics,
            );
        }
    }
    if tenant.listener.is_none()
        && !tenant.id.is_dns_label()
        && let Some(zone) = &fleet.fleet().dns
    {
        let message =
            format!("the id `{}` is no DNS label, so the tenant has no name in `{}`", tenant.id, zone.name);
        diagnostics.warn(document.id.location, message, "use only letters and digits, and `-` between them");
    }
    tenant
}

/// Returns the tenant of a document whose body is known to resolve to `settings`.
pub(super) fn with_settings(document: &TenantDocument, settings: Arc<TenantSettings>) -> Tenant {
    let portal = document.claims.iter().map(|claim| &claim.value).find(|claim| claim.is_portal);
    Tenant {
        id: document.id().clone(),
        life: document.life.clone().unwrap_or_default(),
        is_life_written: document.life.is_some(),
        is_managed: document.is_managed,
        succession: None,
        version: document.version(),
        claims: document.claims.iter().map(|claim| claim.value.clone()).collect(),
        proofs: Arc::clone(&document.proofs),
        portal_host: portal.and_then(|claim| Some(claim.host.as_ref()?.name().into())),
        portal_epoch: document.portal_epoch,
        settings,
    }
}

/// Resolves the parts of one document in a fleet.
struct Resolver<'r> {
    fleet: &'r FleetDocument,
    models: Option<&'r ModelsDocument>,
    diagnostics: &'r Diagnostics,
}

impl Resolver<'_> {
    fn settings(&self, document: &TenantDocument) -> TenantSettings {
        let fleet = self.fleet.fleet();
        let pools = match &document.shared_pool {
            Some(name) => {
                fleet.shared_pool(&name.value).map_or_else(Arc::default, |shared| Arc::clone(&shared.pools))
            }
            None => pool::resolved(&document.pools, fleet),
        };
        let named = self.named_pools(document);
        let signers = &self.fleet.fleet().signers;
        let networks = document
            .signed_by
            .as_ref()
            .and_then(|signer| crate::policy::Signer::backend_networks_of(signer, signers));
        let has_sessions = pools
            .iter()
            .chain(named.iter().flat_map(|named| named.pools.iter()))
            .any(|(_, pool)| pool.session_header.is_some() || pool.affinity_cookie.is_some());
        let (residency, routes, written_residency) = self.rules(document);
        let reach =
            routes.iter().map(|route| route.residency.reach()).fold(residency.reach(), RegionSet::union);
        let pins = self.pins(document, reach);
        let portal = document
            .portal
            .as_ref()
            .map(|written| portal(&written.portal, &residency, &routes, &pins, networks));
        TenantSettings {
            has_sessions,
            plan: document.plan().cloned(),
            suspended: document.suspended,
            is_held_back: false,
            unconfirmed_max: document.unconfirmed_max,
            mode: document.mode.value,
            acme: document.acme,
            similar_paths: SimilarPaths::of(&residency, &routes),
            routes: routes.into_iter().collect(),
            residency,
            portal,
            written_residency,
            pins,
            pool_regions: pools.iter().map(|(region, _)| *region).collect(),
            pools,
            shared_pool: document.shared_pool().cloned(),
            weight: document.weight,
            content: document.content.iter().map(|rule| content_rule(rule, &named)).collect(),
            forward_http: document
                .forward_http
                .as_ref()
                .and_then(|name| named.index_of(name))
                .map(TrafficSplit::all_to),
            named,
            expose_region: document.expose_region,
            redirect_http: document.redirect_http,
            informational: document.informational,
            listener: document.listener,
            idempotency_keys: document.idempotency_keys,
            spill: document.spill.unwrap_or(SpillScope::Tier),
            is_interchangeable: document.spill.is_some_and(|scope| scope != SpillScope::Off),
            primary: document.primary.as_ref().map(|written| {
                Box::new(Primary {
                    region: self.index(&written.region.value),
                    pool: written.pool.clone(),
                    requests: written.requests,
                    read_after_write: written.read_after_write,
                })
            }),
            limits: document.limits,
            budgets: document.budgets.clone(),
            addresses: document.addresses,
            gate: document.gate.as_ref().map(|written| confined(&written.gate, networks)),
            models: self.models.map(|models| Arc::clone(&models.aliases)),
            backend_networks: networks.cloned(),
        }
    }

    /// Returns those of `named_pools`, followed by the shared cells.
    fn named_pools(&self, document: &TenantDocument) -> Indexed<NamedPools> {
        let fleet = self.fleet.fleet();
        let borrow = |name: &PoolName, shared: &PoolName| {
            let pools = fleet.shared_pool(shared)?.clone();
            Some(NamedPools { name: name.clone(), shared: Some(shared.clone()), ..pools })
        };
        let named = pool::resolved_by_name(&document.named_pools, fleet).into_iter().map(|own| {
            let shared = document.shared_names.get(&own.name);
            shared.and_then(|shared| borrow(&own.name, &shared.value)).unwrap_or(own)
        });
        named.chain(document.cells().filter_map(|cell| borrow(&cell.value, &cell.value))).collect()
    }

    /// Returns the general rules, the routes with the longest prefix first, and both as they are written.
    fn rules(&self, document: &TenantDocument) -> (Residency, Vec<Route>, WrittenResidency) {
        let route = |RouteRules { path_prefix, rules }: &RouteRules| Route {
            path_prefix: path_prefix.value.clone(),
            residency: self.checked_residency(rules),
        };
        let mut routes: Vec<Route> = document.routes.iter().map(route).collect();
        let mut general = self.checked_residency(&document.residency);
        let mut written = WrittenResidency(Some(Arc::<TenantBody>::clone(&document.body)));
        if let Some(plan) = &document.bound
            && Weakening::find(document, plan, &[], self.fleet).is_some()
        {
            (general, routes, written) = Weakening::removed(document, plan, self.fleet);
        }
        let length = |route: &Route| route.path_prefix.as_str().len();
        routes.sort_by(|a, b| length(b).cmp(&length(a)).then_with(|| a.path_prefix.cmp(&b.path_prefix)));
        (general, routes, written)
    }

    /// Reports routes of the plan that permit regions which the tenant's own rules do not. Routes replace the general
    /// rules, so the tenant's requests would leave its regions unnoticed.
    fn check_inherited_routes(&self, document: &TenantDocument) {
        let general = &document.residency;
        if general.location.is_inherited() {
            return;
        }
        for route in document.routes.iter().filter(|route| route.rules.location.is_inherited()) {
            let prefix = &route.path_prefix.value;
            // The plan's routes may lift what the plan itself denies.
            let own = self.residency(general.without_inherited_denials().as_ref().unwrap_or(general));
            let rules = self.residency(&route.rules);
            let further = rules.beyond(&own);
            let permitted = if !further.is_empty() {
                self.listed(further)
            } else if let Some(provider) = rules.provider_beyond(&own) {
                format!("the provider `{provider}`")
            } else if general.exclusive_hosts.is_some() && rules.receive != Receive::Allowed {
                "`receive = \"any\"`".to_owned()
            } else {
                continue;
            };
            let message =
                format!("the plan permits {permitted} for `{}`, which these rules do not", prefix.as_path());
            let help =
                "give the tenant a `[[route]]` for that path with its own `residency`, or change the plan";
            self.diagnostics.error_with(document.residency.location, message, help);
        }
    }

    /// Reports regions that serve a tenant with shared pools, but in which its external authorizer has no pool.
    fn check_authorizers(&self, document: &TenantDocument, tenant: &Tenant) {
        let Some((shared, gate)) = document.shared_pools().next().zip(tenant.gate.as_ref()) else {
            return;
        };
        let regions: RegionSet = tenant.all_pools().map(|(region, _)| *region).collect();
        let served = regions.intersection(tenant.permitted_regions());
        let asks = gate.all_tables().filter_map(|route| route.ask.as_ref());
        let missing = |ask: &Inherited<Ask>| served.difference(tenant.regions_of(ask.table.pool));
        if let Some(ask) = { asks }.find(|ask| !missing(ask).is_empty()) {
            let message =
                format!("there is no pool `{}` in {}", ask.table.pool_name, self.listed(missing(ask)));
            self.diagnostics.error_with(
                shared.location,
                message,
                "each region with backends needs its own authorizer",
            );
        }
    }

    fn listed(&self, regions: RegionSet) -> String {
        listed(regions.iter().filter_map(|index| Some(self.fleet.fleet().region(index)?.name.as_str())))
    }

    /// Reports that no region may receive all paths, so that connections cannot be forwarded to one.
    fn check_receiving_regions(&self, document: &TenantDocument, tenant: &Tenant) {
        if lacks_receiving_region_by_default(tenant) {
            self.diagnostics.hazard(
                document.residency.location,
                "the rules of these paths have no region in common, so some requests are decrypted where they may not be served",
                "give the paths of each region a host and a tenant of their own, or write `receive = \"any\"` in the routes",
            );
        } else if Receiving::of(tenant).is_some_and(|receiving| receiving.key_regions().is_empty()) {
            self.diagnostics.warn(
                document.residency.location,
                "the rules with `receive = \"allowed\"` have no region in common, so every node with the key decrypts requests",
                "give the paths of each region a host and a tenant of their own",
            );
        }
    }

    /// Warns if no region may have the calls of all paths and clients, which a portal shows.
    fn warn_without_portal_region(&self, document: &TenantDocument, tenant: &Tenant) {
        if let Some(portal) = &document.portal
            && tenant.portal_regions().is_empty()
        {
            self.diagnostics.warn(
                if portal.location.is_inherited() { document.residency.location } else { portal.location },
                "the residency rules have no region in common, so the portal is served nowhere",
                if tenant.pins.is_empty() { "permit one region for all paths and clients, or set `portal = false`" } else { "it would show the calls of all pins; set `portal = false`, or use a tenant for each place" },
            );
        }
    }

    /// Warns if the primary cannot serve all writes. That is no error, because the tenant may have moved, and because
    /// rules that permit less must always apply.
    fn warn_about_unusable_primary(&self, document: &TenantDocument, tenant: &Tenant) {
        let Some(primary) = &document.primary else { return };
        let Some(region) = self.index(&primary.region.value) else { return };
        let cell = primary.pool.as_ref().and_then(|name| tenant.named.index_of(name));
        let fault = if !tenant.permitted_regions().contains(region) {
            "is not permitted"
        } else if !cell.map_or(tenant.backend_regions(), |cell| tenant.regions_of(cell)).contains(region) {
            "has no pool"
        } else if tenant
            .permissions()
            .any(|permission| !permission.all.is_empty() && !permission.all.contains(region))
        {
            "is not permitted for some paths or clients"
        } else {
            return;
        };
        let location = primary.region.location;
        self.diagnostics.warn(
            if location.is_inherited() { document.residency.location } else { location },
            format!("the first primary region `{}` {fault}, so writes get 503 unless the tenant has moved", primary.region.value),
            "set `primary.region` to a region with a pool that all rules permit, or to the one that it has moved to",
        );
    }

    /// Warns about permitted regions without a pool.
    fn warn_about_missing_pools(&self, document: &TenantDocument, tenant: &Tenant) {
        let without_pool = tenant.permitted_regions().difference(tenant.backend_regions());
        // A tenant does not choose the regions of pools that it shares or inherits.
        let has_own = document.pools.values().any(|pool| !pool.location.is_inherited());
        if without_pool.is_empty()
            || tenant.has_only_rules() && tenant.named.is_empty()
            || !has_own && (self.models.is_some() || without_pool != tenant.permitted_regions())
        {
            return;
        }
        let message = format!("no pool in {}", self.listed(without_pool));
        let help = "the rules permit these regions: add pools, or `deny` them";
        self.diagnostics.warn(document.residency.location, message, help);
    }

    /// Warns about pools that no rule permits.
    fn warn_about_unused_pools(&self, document: &TenantDocument, permitted: RegionSet) {
        for (name, pool) in document.all_pools().filter(|(_, pool)| !pool.location.is_inherited()) {
            if self.index(name).is_some_and(|index| !permitted.contains(index)) {
                let message = format!("no rule permits `{name}`, so this pool is never used");
                self.diagnostics.warn(pool.location, message, "permit the region, or remove the pool");
            }
        }
    }

    /// Resolves `rules`, and reports what cannot be satisfied. Inherited denials make no document invalid.
    fn checked_residency(&self, rules: &Rules) -> Residency {
        let residency = self.residency(rules);
        let alone = rules.without_inherited_denials().map(|written| self.residency(&written));
        let written = alone.as_ref().unwrap_or(&residency);
        if let Some(home) = &rules.home
            && self.index(&home.value).is_none_or(|index| !written.permission.all.contains(index))
        {
            let message = format!("the home region `{}` is not permitted by these rules", home.value);
            let help = "choose a region that `allow` or `fallback` permits";
            self.diagnostics.error_with(home.location, message, help);
        }
        check_permitted_regions(rules, written, self.diagnostics);
        let is_emptied = written
            .permissions()
            .zip(residency.permissions())
            .any(|(written, left)| left.all.is_empty() && !written.all.is_empty());
        if is_emptied || written.unknown != residency.unknown {
            self.diagnostics.hazard(
                rules.location,
                "the `deny` that these rules inherit leaves some of their clients without a region",
                "permit another place, or write `lifts = [\"residency\"]` beside `residency` to drop that `deny`",
            );
        }
        residency
    }

    fn residency(&self, rules: &Rules) -> Residency {
        // A rule whose clients are unknown may have been intended as a prohibition, so nothing is permitted
        // to any client.
        let (permission, by_client) = match self.client_rules(rules) {
            Some(by_client) => (self.permission(&rules.other_clients, &[]), by_client),
            None => (Permission::new([]), Vec::new()),
        };
        let unknown = self.unknown_location(rules, &permission);
        let mut residency = Residency { permission, by_client, unknown, receive: Receive::Encrypted };
        let default = if residency.permits_every_country() { Receive::Any } else { Receive::Encrypted };
        residency.receive = rules.receive.unwrap_or(default);
        residency
    }

    /// Returns the rules by the client's country; `None` if the fleet does not define the clients of one.
    fn client_rules(&self, rules: &Rules) -> Option<Vec<(CountrySet, Permission)>> {
        let denied = &rules.other_clients.deny;
        let resolve = |rule: &ClientRule| {
            Some((self.countries(&rule.when)?, self.permission(&rule.permission, denied)))
        };
        rules.by_client.iter().map(resolve).collect()
    }

    fn unknown_location(&self, rules: &Rules, permission: &Permission) -> UnknownLocation {
        let home = rules.home.as_ref().and_then(|home| self.index(&home.value));
        match home {
            Some(home) if rules.unknown == UnknownClientRule::Home && permission.all.contains(home) => {
                UnknownLocation::Home(home)
            }
            _ => UnknownLocation::Refuse,
        }
    }

    /// Returns the tiers of `rules`, without the regions that they deny and those that the enclosing rules
    /// deny (`denied`).
    fn permission(&self, rules: &PermissionRules, denied: &[Located<Place>]) -> Permission {
        let deny = self.regions(rules.deny.iter().chain(denied));
        let tiers = std::iter::once(&rules.allow).chain(&rules.fallback).map(|reach| match reach {
            PermittedPlaces::Anywhere => Some(self.fleet.regions_where(|_| true)),
            PermittedPlaces::Places(places) => self.regions(places),
        });
        match (tiers.collect::<Option<Vec<RegionSet>>>(), deny) {
            (Some(tiers), Some(deny)) => {
                let providers =
                    self.models.map(|models| providers::permitted(self.fleet, models, rules, denied));
                Permission {
                    providers: providers.unwrap_or_default(),
                    countries: self.permitted_countries(rules, denied, deny),
                    ..Permission::new(tiers.into_iter().map(|tier| tier.difference(deny)))
                }
            }
            _ => Permission::new([]),
        }
    }

    /// Returns the countries that a tier includes, without those that are denied or have a denied region.
    fn permitted_countries(
        &self,
        rules: &PermissionRules,
        denied: &[Located<Place>],
        denied_regions: RegionSet,
    ) -> PermittedCountries {
        let countries_in = |place: &Located<Place>| self.fleet.countries_in(&place.value).unwrap_or_default();
        let regions = denied_regions.iter().filter_map(|index| self.fleet.fleet().region(index));
        let mut forbidden: CountrySet = rules.deny.iter().chain(denied).flat_map(countries_in).collect();
        forbidden.extend(regions.map(|region| region.country));
        let mut allowed = Vec::new();
        for tier in std::iter::once(&rules.allow).chain(&rules.fallback) {
            let PermittedPlaces::Places(places) = tier else {
                let listed = if forbidden.is_empty() { Box::default() } else { forbidden.iter().collect() };
                return PermittedCountries { is_inverted: true, listed };
            };
            allowed.extend(places.iter().flat_map(countries_in));
        }
        allowed.retain(|country| !forbidden.contains(*country));
        allowed.sort_unstable();
        allowed.dedup();
        PermittedCountries { is_inverted: false, listed: allowed.into() }
    }

    /// Returns the regions in any of `places`; `None` if the fleet does not define one of them.
    fn regions<'p>(&self, places: impl IntoIterator<Item = &'p Located<Place>>) -> Option<RegionSet> {
        let mut sets = places.into_iter().map(|place| self.fleet.regions_in(&place.value));
        sets.try_fold(RegionSet::EMPTY, |all, set| Some(all.union(set?)))
    }

    /// Returns the countries in any of `places`; `None` if the fleet does not define one of them.
    fn countries(&self, places: &[Located<Place>]) -> Option<CountrySet> {
        let sets = places.iter().map(|place| self.fleet.countries_in(&place.value));
        sets.collect::<Option<Vec<_>>>().map(|sets| sets.into_iter().flatten().collect())
    }

    fn index(&self, region: &RegionName) -> Option<RegionIndex> {
        self.fleet.fleet().region_by_name(region)
    }
}

/// Returns the gate with its key sources confined to `networks`. Keys are shared only between equal sources, so a
/// tenant neither uses nor blocks those of a tenant with other networks.
fn confined(gate: &Arc<Gate>, networks: Option<&NetworkSet>) -> Arc<Gate> {
    let mut gate = Arc::clone(gate);
    if let Some(networks) = networks.filter(|_| gate.consumers.key_sources().next().is_some()) {
        Arc::make_mut(&mut gate).consumers.confine_key_sources(networks);
    }
    gate
}

/// Returns the portal confined to the regions that all rules permit, and its issuer to `networks`.
fn portal(
    written: &Portal,
    general: &Residency,
    routes: &[Route],
    pins: &[Pin],
    networks: Option<&NetworkSet>,
) -> Arc<Portal> {
    let mut portal = written.clone().confined(general, routes.iter().map(|route| &route.residency), pins);
    if let Some(sign_in) = &mut portal.sign_in {
        Arc::make_mut(&mut sign_in.key_source).networks = networks.cloned();
    }
    Arc::new(portal)
}

fn content_rule(rule: &RawContentRule, named: &Indexed<NamedPools>) -> ContentRule {
    let index = |name: &Option<PoolName>| match name {
        None => Some(PoolIndex::UNNAMED),
        Some(name) => named.index_of(name),
    };
    let share =
        |(name, weight): &(Option<PoolName>, u32)| Some(PoolShare { pool: index(name)?, weight: *weight });
    let split = if rule.shares.is_empty() {
        TrafficSplit::all_to(PoolIndex::NONE)
    } else {
        TrafficSplit::new(rule.shares.iter().filter_map(share)).with_failing(rule.failing)
    };
    ContentRule { name: rule.name.clone(), condition: rule.condition.clone(), split, primary: rule.primary }
}

/// Returns whether some rules rely on the default of `receive`, although no region may decrypt all paths of some clients.
fn lacks_receiving_region_by_default(tenant: &Tenant) -> bool {
    let all_rules = tenant.routes.iter().map(|route| &route.residency).chain([&tenant.residency]);
    let restricted = all_rules.filter(|rules| rules.receive != Receive::Any);
    let are_disjoint = |regions: &dyn Fn(&Residency) -> RegionSet| {
        let served = restricted.clone().map(regions).filter(|regions| !regions.is_empty());
        served.reduce(RegionSet::intersection).is_some_and(|common| common.is_empty())
    };
    let by_client = restricted.clone().flat_map(|rules| &rules.by_client);
    let named: CountrySet = by_client.flat_map(|(countries, _)| countries.iter()).collect();
    restricted.clone().any(|rules| rules.receive == Receive::Encrypted)
        && (are_disjoint(&|rules| rules.permission.all)
            || are_disjoint(&Residency::regions_for_unknown)
            || named.iter().any(|country| are_disjoint(&|rules| rules.permission_for(country).all)))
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
    for (written, resolved) in written.zip(residency.permissions()) {
        // An empty list states explicitly that such clients are not served.
        if resolved.all.is_empty() && !written.allow.is_explicitly_empty() {
            let help = "write `allow = []` if such clients are not to be served";
            diagnostics.warn(written.location, "this permits no region of the fleet", help);
        }
    }
}

#[cfg(test)]
mod tests;
