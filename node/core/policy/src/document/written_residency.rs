//! A tenant's residency rules with their places unresolved, for whoever evaluates them independently.

use std::fmt;
use std::sync::Arc;

use graticule_geo::Place;
use graticule_gossip_core::RegionName;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::Located;

use super::tenant::{PermissionRules, PermittedPlaces, Rules, TenantBody, UnknownClientRule};

/// The residency rules of a tenant and its plan, as they are written. A tenant without a document has none.
#[derive(Clone, Default)]
pub struct WrittenResidency(pub(super) Option<Arc<TenantBody>>);

/// One table of rules.
#[derive(Debug, Clone)]
pub struct WrittenTable {
    /// For the clients that no rule in `by_client` matches.
    pub permission: WrittenPermission,
    /// Each with the places of its clients.
    pub by_client: Vec<(Vec<Place>, WrittenPermission)>,
    /// The region that serves clients of an unknown country, unless they are refused.
    pub home: Option<RegionName>,
}

/// `allow`, `fallback` and `deny`.
#[derive(Debug, Clone)]
pub struct WrittenPermission {
    /// `allow`, and then the tiers of `fallback`. `None` stands for `any`.
    pub tiers: Vec<Option<Vec<Place>>>,
    pub deny: Vec<Place>,
}

impl WrittenResidency {
    /// Returns the table of the route with this prefix, or the tenant's own for `None`.
    pub fn table(&self, route: Option<&PathPrefix>) -> Option<WrittenTable> {
        let body = self.0.as_ref()?;
        let Some(prefix) = route else { return Some(table(&body.residency)) };
        body.routes.iter().find(|route| route.path_prefix.value == *prefix).map(|route| table(&route.rules))
    }
}

impl fmt::Debug for WrittenResidency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WrittenResidency")
    }
}

fn table(rules: &Rules) -> WrittenTable {
    let home = rules.home.as_ref().filter(|_| rules.unknown == UnknownClientRule::Home);
    WrittenTable {
        permission: permission(&rules.other_clients),
        by_client: rules
            .by_client
            .iter()
            .map(|rule| (places(&rule.when), permission(&rule.permission)))
            .collect(),
        home: home.map(|home| home.value.clone()),
    }
}

fn permission(rules: &PermissionRules) -> WrittenPermission {
    let tiers = std::iter::once(&rules.allow).chain(&rules.fallback).map(|tier| match tier {
        PermittedPlaces::Anywhere => None,
        PermittedPlaces::Places(named) => Some(places(named)),
    });
    WrittenPermission { tiers: tiers.collect(), deny: places(&rules.deny) }
}

fn places(named: &[Located<Place>]) -> Vec<Place> {
    named.iter().map(|place| place.value.clone()).collect()
}
