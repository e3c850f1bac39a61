//! Compares two versions of a tenant's request policies.

use std::cell::LazyCell;

use graticule_node_http::path_prefix::PathPrefix;

use super::differences::Difference;
use super::versions::{Versions, paired};
use super::{Effect, apis};
use crate::document::TenantDocument;
use crate::document::tenant::{GateDocument, TableName};
use crate::policy::{Digest, Gate, GateRoute};
use crate::rules::consumers;
use crate::rules::consumers::changes::IndexedConsumers;
use crate::rules::headers::lost_request_header;
use crate::rules::route_policy::{Comparison, PolicyKey};

/// Returns one difference for each table that was added, removed or changed, in its text or its files.
pub(super) fn differences(before: &TenantDocument, after: &TenantDocument) -> Vec<Difference> {
    let breaking = apis::breaking(before, after);
    let documents = [before, after].map(|document| document.gate.as_ref());
    let [old, new] = documents.map(tables);
    let [before, after] = documents.map(|document| document.map(|document| &*document.gate));
    let indexed =
        LazyCell::new(|| [before, after].map(|gate| IndexedConsumers::new(gate.map(|gate| &gate.consumers))));
    let difference = |(name, versions): (&TableName, _)| {
        let change = match versions {
            Versions::Both(old, new) if old == new => return None,
            Versions::Both(..) => "changed",
            Versions::Added(_) => "added",
            Versions::Removed(_) => "removed",
        };
        let (effect, keys) = match name {
            TableName::Consumer(name) => {
                let [old, new] = &*indexed;
                let effect = consumers::changes::effect(old, new, name);
                let is_for_rules = after.is_some_and(Gate::has_access_only_in_rules);
                let effect = if is_for_rules { effect.within_rule() } else { effect };
                (effect, consumers::changes::details(old, new, name))
            }
            TableName::Rule(..) => return None,
            TableName::Tenant(key) => (policy_effect(before, after, None, *key), String::new()),
            TableName::Route(prefix, key) => {
                (policy_effect(before, after, Some(prefix), *key), String::new())
            }
        };
        Some(Difference::new(effect, format!("{} {change}{keys}", title(name))))
    };
    let mut found: Vec<_> = paired(old, new).filter_map(difference).collect();
    if found.iter().all(|difference| difference.effect != Effect::Widens) {
        found.extend(lost_header(before, after));
    }
    found.extend(breaking);
    found
}

/// Finds a request header that is lost under a table which is unchanged, because what it replaces has changed.
fn lost_header(before: Option<&Gate>, after: Option<&Gate>) -> Option<Difference> {
    let (before, after) = before.zip(after)?;
    let routes = before.all_routes().chain(after.all_routes());
    routes.filter(|route| !route.withheld_headers.is_empty()).find_map(|route| {
        let [old, new] = [before, after].map(|gate| route_at(gate, Some(&route.path_prefix)));
        let name = lost_request_header(old, new)?;
        let text = format!("path {}: request header {name} is not set", route.path_prefix.as_path());
        Some(Difference::new(Effect::Widens, text))
    })
}

/// Returns whether the request policies differ only in API keys, in consumers with such keys that are added or
/// approved, in the scopes of applications, in consumers that are removed, and in the limits of routes.
pub(super) fn differ_only_in_keys_and_limits(before: &TenantDocument, after: &TenantDocument) -> bool {
    let documents = [before, after].map(|document| document.gate.as_ref());
    let [old, new] = documents.map(tables);
    paired(old, new).all(|(name, versions)| match (name, versions) {
        (_, Versions::Both(old, new)) if old == new => true,
        (TableName::Consumer(name), _) => {
            let [old, new] = documents.map(|document| document?.gate.consumers.named(name));
            consumers::changes::is_about_keys(old, new)
        }
        (TableName::Route(_, key), _) => key.name == "limits",
        (TableName::Tenant(_) | TableName::Rule(..), _) => false,
    })
}

/// Returns the tables that are added, removed or changed.
pub(super) fn changed_tables<'d>(
    before: &'d TenantDocument,
    after: &'d TenantDocument,
) -> Vec<&'d TableName> {
    let pairs = paired(tables(before.gate.as_ref()), tables(after.gate.as_ref()));
    let changed = pairs.filter(|(_, versions)| !matches!(versions, Versions::Both(old, new) if old == new));
    changed.map(|(name, _)| name).collect()
}

/// Returns whether a table says which clients are admitted.
pub(super) fn is_about_access(table: &TableName) -> bool {
    match table {
        TableName::Consumer(_) => true,
        TableName::Tenant(key) | TableName::Route(_, key) => matches!(key.name, "access" | "networks"),
        TableName::Rule(_, key) => matches!(*key, "access" | "networks"),
    }
}

fn tables(gate: Option<&GateDocument>) -> impl Iterator<Item = (&TableName, &Digest)> {
    gate.into_iter().flat_map(|gate| &gate.tables).map(|(name, digest)| (name, digest))
}

fn title(name: &TableName) -> String {
    match name {
        TableName::Consumer(name) => format!("consumer {name}"),
        TableName::Tenant(key) => key.name.to_owned(),
        TableName::Rule(position, key) => format!("rule {}: {key}", position + 1),
        TableName::Route(prefix, key) => format!("path {}: {}", prefix.as_path(), key.name),
    }
}

/// Compares the tables that apply under a prefix, whether they are written there or inherited. A version without
/// request policies has no gate.
fn policy_effect(
    before: Option<&Gate>,
    after: Option<&Gate>,
    prefix: Option<&PathPrefix>,
    key: PolicyKey,
) -> Effect {
    let none = GateRoute::default();
    let [old, new] = [before, after].map(|gate| gate.map_or(&none, |gate| route_at(gate, prefix)));
    (key.effect)(Comparison { old, new, new_gate: after })
}

/// Returns the tables that apply under a prefix, or the tenant's own.
fn route_at<'g>(gate: &'g Gate, prefix: Option<&PathPrefix>) -> &'g GateRoute {
    prefix.map_or(&gate.general, |prefix| gate.route(gate.match_routes(prefix.as_str()).exact))
}

#[cfg(test)]
mod tests {
    use Effect::{Narrows, Neutral, Widens};

    use super::*;
    use crate::document::testing::{AUTHORIZER, CONSUMERS, Example};

    /// Returns the effects of the only difference between two documents, and of its reversal.
    fn effects(before: &str, after: &str) -> [Effect; 2] {
        let [before, after] =
            [before, after].map(|keys| Example::new(keys).loaded().documents.tenants.remove(0));
        [differences(&before, &after), differences(&after, &before)].map(|found| {
            assert_eq!(found.len(), 1, "{found:?}");
            found[0].effect
        })
    }

    fn app(table: &str) -> String {
        format!("access = 'anyone'\nconsumers.app = {{ {table} }}")
    }

    #[test]
    fn new_consumer_widens_and_its_removal_narrows() {
        assert_eq!(effects("access = 'anyone'", &app("keys = ['$app-key']")), [Widens, Narrows]);
    }

    #[test]
    fn further_scope_of_a_consumer_widens() {
        assert_eq!(
            effects(&app("keys = [], scopes = ['a']"), &app("keys = [], scopes = ['a', 'b']")),
            [Widens, Narrows]
        );
    }

    #[test]
    fn further_model_of_a_consumer_widens() {
        let with = |models: &str| app(&format!("keys = [], models = [{models}]"));
        assert_eq!(effects(&with(""), &app("keys = []")), [Widens, Narrows]);
    }

    #[test]
    fn further_header_or_kind_of_token_widens() {
        assert_eq!(effects(&app("keys = []"), &app("keys = [], header = 'apikey'")), [Widens, Narrows]);
        let token = "issuer = 'https://a.example', audience = ['a']";
        assert_eq!(effects(&app(token), &app(&format!("{token}, allow_kinds = ['bound']")))[0], Widens);
    }

    #[test]
    fn replaced_key_widens_in_both_directions() {
        let other = format!("keys = ['{}']", "1".repeat(64));
        assert_eq!(effects(&app("keys = ['$app-key']"), &app(&other)), [Widens, Widens]);
    }

    #[test]
    fn added_and_removed_keys_are_named_by_their_digests() {
        let keys = |digits: &str| {
            let keys: Vec<_> =
                digits.chars().map(|digit| format!("'{}'", digit.to_string().repeat(64))).collect();
            Example::new(&app(&format!("keys = [{}]", keys.join(", ")))).loaded().documents.tenants.remove(0)
        };
        let text = |before, after| differences(&keys(before), &keys(after)).remove(0).text;
        assert_eq!(text("1a", "1b"), "consumer app changed (key bbbbbbbb added; key aaaaaaaa removed)");
        assert!(text("1234567", "").ends_with("44444444, 55555555 and 2 more removed)"));
    }

    #[test]
    fn key_that_moves_is_named_at_both_consumers() {
        let [before, after] = [("a", "b"), ("b", "a")].map(|(owner, other)| {
            let key = "1".repeat(64);
            let keys =
                format!("access = 'anyone'\nconsumers.{owner}.keys = ['{key}']\nconsumers.{other}.keys = []");
            Example::new(&keys).loaded().documents.tenants.remove(0)
        });
        let texts: Vec<_> = differences(&before, &after).into_iter().map(|found| found.text).collect();
        assert_eq!(
            texts,
            ["consumer a changed (key 11111111 removed)", "consumer b changed (key 11111111 added)"]
        );
    }

    #[test]
    fn any_change_of_tokens_is_assumed_to_widen() {
        let token = |audience: &str| app(&format!("issuer = 'https://a.example', audience = {audience}"));
        assert_eq!(effects(&token("['a']"), &token("['a', 'b']")), [Widens, Widens]);
        assert_eq!(effects(&token("['a']"), &app("keys = []")), [Widens, Widens]);
    }

    #[test]
    fn first_authorizer_narrows_and_another_one_may_widen() {
        let ask = |path: &str| format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '{path}' }}");
        assert_eq!(effects(AUTHORIZER, &ask("/a")), [Narrows, Widens]);
        assert_eq!(effects(&ask("/a"), &ask("/b")), [Widens, Widens]);
    }

    #[test]
    fn route_is_compared_with_the_rule_that_it_inherited() {
        let closed = format!("{CONSUMERS}access = 'consumers'");
        let route = |access: &str| format!("{closed}\nroute = [{{ path_prefix = '/a', access = {access} }}]");
        assert_eq!(effects(&closed, &route("'anyone'")), [Widens, Narrows]);
        assert_eq!(effects(&closed, &route("{ consumers = ['app'] }")), [Narrows, Widens]);
    }

    #[test]
    fn rewrite_widens_only_if_a_route_has_restrictions() {
        let effect = |table: &str| {
            let other = format!("{{ path_prefix = '/admin', {table} }}");
            effects(
                &format!("route = [{other}]"),
                &format!("route = [{other}, {{ path_prefix = '/a', rewrite = '/b' }}]"),
            )
        };
        assert_eq!(effect("compression = true"), [Neutral, Neutral]);
        assert_eq!(effect("networks.allow = ['10.0.0.0/8']"), [Widens, Widens]);
    }

    #[test]
    fn exception_from_maintenance_widens() {
        assert_eq!(
            effects("respond.status = 503", "respond = { status = 503, except = ['::1'] }")[0],
            Widens
        );
    }

    #[test]
    fn loss_of_a_request_header_widens() {
        let set = "headers.request.x-org = 'a'";
        let route = |table: &str| format!("{set}\nroute = [{{ path_prefix = '/a', {table} }}]");
        assert_eq!(effects(set, &route("headers = false")), [Widens, Neutral]);
        assert_eq!(effects(set, &route("headers.request.x-v = '2'"))[0], Widens);
        assert_eq!(effects(set, &route("headers.request.x-org = 'b'")), [Neutral, Neutral]);
        assert_eq!(effects(set, ""), [Widens, Neutral]);
        assert_eq!(effects("headers.request.x-org = false", ""), [Widens, Neutral]);
    }

    #[test]
    fn tables_that_refuse_no_request_are_neutral() {
        for table in ["compression = true", "headers.response.server = false", "respond.status = 200"] {
            assert_eq!(effects("", table), [Neutral, Neutral], "{table}");
        }
    }
}
