//! `[[route]]`: rules for some of a tenant's paths.

use std::collections::BTreeSet;

use super::{Rules, TenantDocument, gate, path_prefix, residency_rules};
use crate::document::canonical::Canonical;
use crate::document::diagnostics::{Diagnostics, Located};
use crate::document::table_reader::{Key, Table, key, keys, tables};
use crate::policy::PathPrefix;

/// Rules for the paths under a prefix.
#[derive(Debug, Clone)]
pub(in crate::document) struct RouteRules {
    /// The prefix.
    pub(in crate::document) path_prefix: Located<PathPrefix>,
    /// The rules. They are independent: nothing is inherited from the tenant's general ones.
    pub(in crate::document) rules: Rules,
}

/// Reads every `[[route]]`. Returns those with residency rules, and the tables of all, for the gate.
pub(super) fn read<'d>(
    diagnostics: &'d Diagnostics,
    table: &Table<'d>,
) -> (Vec<RouteRules>, Vec<(PathPrefix, Table<'d>)>) {
    let nodes = table
        .or("route", Vec::new(), |diagnostics, node| tables(diagnostics, node, TenantDocument::ROUTES_MAX));
    let mut seen = BTreeSet::new();
    let (mut routes, mut all) = (Vec::new(), Vec::new());
    for table in nodes.into_iter().filter_map(|node| Table::open(diagnostics, node, KEYS)) {
        let path_prefix = table.required("path_prefix", path_prefix);
        let residency = if gate::is_in_route(&table) {
            table.optional("residency", residency_rules::read)
        } else {
            table.required("residency", residency_rules::read)
        };
        let Some(path_prefix) = path_prefix else { continue };
        if !seen.insert(path_prefix.value.clone()) {
            let prefix = match path_prefix.value.as_str() {
                "" => "/",
                prefix => prefix,
            };
            diagnostics.error(path_prefix.location, format!("a second route for `{prefix}`"));
        }
        all.push((path_prefix.value.clone(), table));
        routes.extend(residency.map(|rules| RouteRules { path_prefix, rules: rules.value }));
    }
    (routes, all)
}

impl RouteRules {
    /// Returns the canonical encoding of the route.
    pub(super) fn canonical(&self) -> Canonical {
        Canonical::default().text(self.path_prefix.value.as_str()).list([self.rules.canonical()])
    }
}

const KEYS: &[Key] = &[
    key("path_prefix", "\"/eu\""),
    key("residency", "{ allow = [\"set:EU\"] }"),
    keys(gate::SHARED_KEYS),
    keys(gate::ROUTE_KEYS),
];
