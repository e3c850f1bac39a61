//! `[[route]]`: residency rules for some of a tenant's paths.

use std::collections::BTreeSet;

use super::{Rules, TenantDocument, path_prefix, residency_rules};
use crate::document::canonical::Canonical;
use crate::document::diagnostics::{Diagnostics, Located};
use crate::document::table_reader::{Key, Table, key, tables};
use crate::document::toml_tree::Node;
use crate::policy::PathPrefix;

/// Rules for the paths under a prefix.
#[derive(Debug, Clone)]
pub(in crate::document) struct RouteRules {
    /// The prefix.
    pub(in crate::document) path_prefix: Located<PathPrefix>,
    /// The rules. They are independent: nothing is inherited from the tenant's general ones.
    pub(in crate::document) rules: Rules,
}

/// Reads every `[[route]]`.
pub(super) fn read(diagnostics: &Diagnostics, table: &Table<'_>) -> Vec<RouteRules> {
    let nodes = table
        .or("route", Vec::new(), |diagnostics, node| tables(diagnostics, node, TenantDocument::ROUTES_MAX));
    let mut seen = BTreeSet::new();
    let mut routes = Vec::new();
    for route in nodes.into_iter().filter_map(|node| route(diagnostics, node)) {
        if !seen.insert(route.path_prefix.value.clone()) {
            let prefix = match route.path_prefix.value.as_str() {
                "" => "/",
                prefix => prefix,
            };
            diagnostics.error(route.path_prefix.location, format!("a second route for `{prefix}`"));
        }
        routes.push(route);
    }
    routes
}

fn route(diagnostics: &Diagnostics, node: &Node) -> Option<RouteRules> {
    let table = Table::open(diagnostics, node, KEYS)?;
    let path_prefix = table.required("path_prefix", path_prefix);
    let residency = table.required("residency", residency_rules::read);
    Some(RouteRules { path_prefix: path_prefix?, rules: residency?.value })
}

impl RouteRules {
    /// Returns the canonical encoding of the route.
    pub(super) fn canonical(&self) -> Canonical {
        Canonical::default().text(self.path_prefix.value.as_str()).list([self.rules.canonical()])
    }
}

const KEYS: &[Key] = &[key("path_prefix", "\"/eu\""), key("residency", "{ allow = [\"set:EU\"] }")];
