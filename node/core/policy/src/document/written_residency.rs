//! Provides the residency rules of a document as they are written.

use graticule_geo::Place;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::Located;

use super::tenant::{PermissionRules, PermittedPlaces, Rules, TenantBody, UnknownClientRule};
use crate::policy::{WrittenPermission, WrittenTable, WrittenTables};

impl WrittenTables for TenantBody {
    fn table(&self, route: Option<&PathPrefix>) -> Option<WrittenTable> {
        let Some(prefix) = route else { return Some(table(&self.residency)) };
        self.routes.iter().find(|route| route.path_prefix.value == *prefix).map(|route| table(&route.rules))
    }
}

pub(super) fn table(rules: &Rules) -> WrittenTable {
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
    WrittenPermission { tiers: tiers.collect(), deny: places(&rules.deny), within: Vec::new() }
}

fn places(named: &[Located<Place>]) -> Vec<Place> {
    named.iter().map(|place| place.value.clone()).collect()
}
