//! `access`: who may send requests, for all methods or by method.

use graticule_node_reader::diagnostics::{Diagnostics, shortened};
use graticule_node_reader::table_reader::{Key, Table, at_most, keys};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::{mismatch, non_empty, one_of, parsed, values};
use http::Method;

use super::grants::{claims, scopes};
use crate::policy::{Access, AccessRule, ClaimName, ConsumerName, Consumers, GateRoute};

pub(super) fn read(diagnostics: &Diagnostics, node: &Node, consumers: &Consumers) -> Option<Access> {
    let is_method =
        |entry: &Entry| entry.key == "*" || entry.key.starts_with(|first: char| first.is_ascii_uppercase());
    let Some(entries) = node.as_table().filter(|entries| entries.iter().any(is_method)) else {
        return Some(Access { by_method: Vec::new(), otherwise: rule(diagnostics, node, consumers)? });
    };
    let named = at_most(diagnostics, entries, METHODS_MAX, "methods").iter().filter(|entry| entry.key != "*");
    let by_method = named
        .filter_map(|entry| method(diagnostics, entry).zip(rule(diagnostics, &entry.node, consumers)))
        .collect();
    let Some(otherwise) = node.get("*") else {
        let help = "add `\"*\" = \"consumers\"`, or another rule for them";
        diagnostics.error_with(node.location, "there is no rule for the other methods", help);
        return None;
    };
    Some(Access { by_method, otherwise: rule(diagnostics, otherwise, consumers)? })
}

fn method(diagnostics: &Diagnostics, entry: &Entry) -> Option<Method> {
    let is_capitals = entry.key.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'-');
    let method = entry.key.parse().ok().filter(|_| is_capitals);
    if method.is_none() {
        let message = format!("expected one method in capitals, or `*`, found `{}`", shortened(&entry.key));
        diagnostics.error(entry.location, message);
    }
    method
}

fn rule(diagnostics: &Diagnostics, node: &Node, consumers: &Consumers) -> Option<AccessRule> {
    let rule = match node.as_table() {
        Some(_) => conditions(&Table::open(diagnostics, node, KEYS)?, consumers),
        None => keyword(diagnostics, node)?,
    };
    if !rule.is_anyone() && consumers.all().is_empty() && !diagnostics.has_errors() {
        let help = "add `[consumers.NAME]` with `keys`, `issuer` or `ca`";
        diagnostics.error_with(node.location, "this rule needs a consumer, but the tenant has none", help);
    }
    Some(rule)
}

/// Reads a rule with `consumers`, `scopes` or `claims`.
fn conditions(table: &Table<'_>, consumers: &Consumers) -> AccessRule {
    let names = non_empty(values(NAMES_MAX, |diagnostics, node| name(diagnostics, node, consumers)));
    AccessRule::Consumers {
        names: table.or("consumers", Vec::new(), names),
        scopes: table.or("scopes", Vec::new(), scopes),
        claims: table.or("claims", Vec::new(), claims),
    }
}

/// Reads `"anyone"` or `"consumers"`.
fn keyword(diagnostics: &Diagnostics, node: &Node) -> Option<AccessRule> {
    if node.as_text().is_none() {
        let expected = "\"anyone\", \"consumers\", or a table with `consumers`, `scopes` or `claims`";
        mismatch(diagnostics, node, expected);
        return None;
    }
    one_of(KEYWORDS)(diagnostics, node)
}

fn name(diagnostics: &Diagnostics, node: &Node, consumers: &Consumers) -> Option<ConsumerName> {
    let name: ConsumerName = parsed(diagnostics, node)?;
    if consumers.named(name.as_str()).is_none() && !consumers.all().is_empty() {
        let known = consumers.all().iter().map(|consumer| consumer.name.as_str());
        diagnostics.unknown(node.location, "consumer", name.as_str(), known);
    }
    Some(name)
}

/// Returns the names of all claims that rules of these routes depend on.
pub(super) fn claim_names<'g>(routes: impl Iterator<Item = &'g GateRoute>) -> Vec<ClaimName> {
    let rules = routes.filter_map(|route| route.access.as_ref()).flat_map(|access| access.table.all_rules());
    let conditions = rules.flat_map(|rule| match rule {
        AccessRule::Consumers { claims, .. } => claims.as_slice(),
        AccessRule::Anyone => &[],
    });
    let mut names: Vec<_> = conditions.map(|condition| condition.name.clone()).collect();
    names.sort_unstable();
    names.dedup();
    names
}

const KEYS: &[Key] = &[keys("consumers scopes claims")];
const KEYWORDS: &[(&str, AccessRule)] = &[
    ("anyone", AccessRule::Anyone),
    ("consumers", AccessRule::Consumers { names: Vec::new(), scopes: Vec::new(), claims: Vec::new() }),
];
const METHODS_MAX: usize = 32;
const NAMES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{CONSUMERS, assert_accepted, assert_rejected, gate};

    #[test]
    fn empty_table_permits_every_consumer_but_not_anyone() {
        let rule = |access: &str| {
            let gate = gate(&format!("{CONSUMERS}access = {access}"));
            gate.general.access.as_ref().unwrap().table.clone()
        };
        assert_eq!(rule("{}"), rule("'consumers'"));
        assert_eq!(rule("{ '*' = 'consumers' }"), rule("'consumers'"));
        assert!(!rule("{}").otherwise.is_anyone());
    }

    #[test]
    fn extension_methods_can_have_rules() {
        let gate = gate(&format!("{CONSUMERS}access = {{ M-SEARCH = 'anyone', '*' = 'consumers' }}"));
        let access = &gate.general.access.as_ref().unwrap().table;
        assert_eq!(access.by_method, [(Method::from_bytes(b"M-SEARCH").unwrap(), AccessRule::Anyone)]);
    }

    #[test]
    fn key_names_exactly_one_method() {
        for key in ["'GET,POST'", "'GET POST'", "Get", "'GET|PUT'"] {
            let keys = format!("{CONSUMERS}access = {{ {key} = 'anyone', '*' = 'consumers' }}");
            assert_rejected(&keys, "expected one method in capitals");
        }
    }

    #[test]
    fn rules_for_methods_cannot_be_mixed_with_conditions_or_nested() {
        let mixed = format!("{CONSUMERS}access = {{ scopes = ['a'], '*' = 'consumers' }}");
        assert_rejected(&mixed, "found `scopes`");
        let nested = format!("{CONSUMERS}access = {{ '*' = {{ GET = 'anyone' }} }}");
        assert_rejected(&nested, "unknown key `GET`");
    }

    #[test]
    fn only_anyone_is_a_rule_for_a_tenant_without_consumers() {
        assert_accepted("access = { GET = 'anyone', '*' = 'anyone' }");
        assert_rejected("access = { GET = 'anyone', '*' = { scopes = ['a'] } }", "needs a consumer");
        assert_rejected("route = [{ path_prefix = '/a', access = 'consumers' }]", "needs a consumer");
    }

    #[test]
    fn claims_of_all_rules_are_collected_once() {
        let gate = gate(&format!(
            "{CONSUMERS}access = {{ PUT.claims.plan = 'gold', '*' = {{ claims.org = 'a' }} }}
            route = [{{ path_prefix = '/a', access.claims = {{ plan = 'free', realm.roles = 'admin' }} }}]"
        ));
        let names: Vec<_> = gate.rule_claims.iter().map(ToString::to_string).collect();
        assert_eq!(names, ["org", "plan", "realm.roles"]);
    }
}
