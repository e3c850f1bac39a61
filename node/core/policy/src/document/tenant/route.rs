//! `[[route]]`: rules for some of a tenant's paths.

use std::sync::LazyLock;

use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::Located;
use graticule_node_reader::keys;
use graticule_node_reader::shape::Key;
use graticule_node_reader::table_reader::{Table, tables};

use super::gate::{self, RouteTable};
use super::{Rules, TenantDocument, path_prefix, residency_rules};
use crate::digest::Canonical;
use crate::rules::POLICIES;

/// Rules for the paths under a prefix.
#[derive(Debug, Clone)]
pub(in crate::document) struct RouteRules {
    pub(in crate::document) path_prefix: Located<PathPrefix>,
    /// They replace the rules above them, apart from `deny` and `receive`.
    pub(in crate::document) rules: Rules,
}

/// Reads every `[[route]]`. Returns those with residency rules, and the tables of all, for the gate.
pub(super) fn read<'d>(tenant: &Table<'d>) -> (Vec<RouteRules>, Vec<RouteTable<'d>>) {
    let diagnostics = tenant.diagnostics();
    let nodes =
        tenant.or("route", Vec::new(), |_, node| tables(diagnostics, node, TenantDocument::ROUTES_MAX));
    let mut routes = Vec::new();
    let mut all = Vec::<RouteTable<'d>>::new();
    for table in nodes.into_iter().filter_map(|node| Table::open(diagnostics, node, &KEYS)) {
        let path_prefix = RouteKeys::path_prefix(&table);
        let rules = residency(&table);
        let Some(path_prefix) = path_prefix else { continue };
        if all.iter().any(|earlier| earlier.prefix == path_prefix.value) {
            diagnostics
                .error(path_prefix.location, format!("a second route for `{}`", path_prefix.value.as_path()));
        }
        all.push(RouteTable { prefix: path_prefix.value.clone(), table });
        routes.extend(rules.map(|rules| RouteRules { path_prefix, rules }));
    }
    (routes, all)
}

/// Reads `residency`, which is required unless the route has a request policy, or was meant as a routing rule.
fn residency(route: &Table<'_>) -> Option<Rules> {
    let of_rule = route.entries().iter().find(|entry| RULE_KEYS.contains(&entry.key.as_str()));
    if let Some(entry) = of_rule {
        let message = format!("`{}` belongs in a routing rule", entry.key);
        let help = "write `[[content]]` in place of `[[route]]`, which only holds the settings of a prefix";
        route.diagnostics().error_with(entry.location, message, help);
    }
    let rules = if gate::is_in_route(route) || of_rule.is_some() {
        route.optional("residency", residency_rules::read)
    } else {
        route.required("residency", residency_rules::read)
    };
    rules.map(|at| at.value)
}

impl RouteRules {
    /// Returns the canonical encoding of the route.
    pub(super) fn canonical(&self) -> Canonical {
        Canonical::default().text(self.path_prefix.value.as_str()).list([self.rules.canonical()])
    }
}

keys! {
    /// The keys of a route, apart from its request policies.
    struct RouteKeys;

    /// `/a` covers `/a` and `/a/b`, not `/ab`.
    fn path_prefix: Option<Located<PathPrefix>> = string(path_prefix).located().required("\"/eu\"");
    /// Replaces the tenant's `residency`, apart from `deny` and `receive`.
    key residency =
        table(residency_rules::ResidencyKeys::KEYS).optional().example("{ allow = [\"set:EU\"] }");
}

const RULE_KEYS: [&str; 4] = ["pool", "split", "path_regex", "methods"];

/// All keys of a route.
pub(super) static KEYS: LazyLock<Vec<Key>> = LazyLock::new(|| {
    RouteKeys::KEYS.iter().copied().chain(POLICIES.iter().map(|policy| policy.declared)).collect()
});

#[cfg(test)]
mod tests {
    use crate::document::testing::{Example, assert_rejected};

    #[test]
    fn route_with_a_pool_is_taken_for_a_routing_rule() {
        let messages = Example::new("route = [{ path_prefix = '/a', pool = 'a' }]").messages();
        assert_eq!(messages, "unknown key `pool`\n`pool` belongs in a routing rule");
    }

    #[test]
    fn route_without_a_request_policy_needs_residency() {
        assert_rejected("route = [{ path_prefix = '/a' }]", "missing key `residency`");
        assert_rejected("route = [{ compression = true }]", "missing key `path_prefix`");
    }

    #[test]
    fn route_with_only_a_request_policy_keeps_the_residency_above_it() {
        let routes = "route = [{ path_prefix = '/eu', residency.allow = ['set:EU'] }, { path_prefix = '/eu/a', cors = false }]";
        let loaded = Example::new(routes).loaded();
        let tenant = &loaded.policy.tenants[0];
        assert_eq!(tenant.residency_for("/eu/a"), tenant.residency_for("/eu"));
        assert_ne!(tenant.residency_for("/eu/a"), &tenant.residency);
    }

    #[test]
    fn prefix_is_unique_among_routes_of_both_kinds_after_normalization() {
        let routes = |first: &str, second: &str| {
            format!(
                "route = [{{ path_prefix = '{first}', cors = false }}, {{ path_prefix = '{second}', residency.allow = ['any'] }}]"
            )
        };
        assert_rejected(&routes("/a", "/%61"), "a second route for `/a`");
        assert_rejected(&routes("/", "/"), "a second route for `/`");
    }
}
