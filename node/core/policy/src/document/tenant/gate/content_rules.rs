//! Reads the policies of a tenant's content rules, which inherit nothing and turn nothing off.

use std::sync::Arc;

use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;

use super::acme_challenge;
use crate::digest::{Canonical, Digest};
use crate::document::tenant::content::{RuleTable, canonical_condition};
use crate::rules::route_policy::Section;
use crate::rules::shared::GateReader;
use crate::rules::{Consumers, GateRoute, GateRule, POLICIES, RuleLabels, url_rewrite};

/// Returns all rules if any has a policy, with the digest of their matches and policies.
pub(super) fn read(
    reader: &GateReader<'_>,
    consumers: &Consumers,
    written: &[RuleTable<'_>],
) -> (Vec<GateRule>, Digest) {
    if written.iter().all(|rule| policies(rule.table).next().is_none()) {
        return (Vec::new(), Digest([0; 32]));
    }
    let rules: Vec<_> = written.iter().map(|rule| read_rule(reader, consumers, rule)).collect();
    let canonical = |rule: &GateRule| {
        let keys = rule.digests.iter().map(|(key, digest)| Canonical::of(key).bytes(&digest.0));
        canonical_condition(&rule.condition).list(keys)
    };
    let digest = Canonical::of("rules/1").list(rules.iter().map(canonical)).digest();
    (rules, digest)
}

/// Returns the keys of a rule that the gate applies, in order, with their values.
pub(super) fn policies(table: Table<'_>) -> impl Iterator<Item = (&'static str, &Node)> {
    KEYS.into_iter().filter_map(move |key| Some((key, &table.entry(key)?.node)))
}

fn read_rule(reader: &GateReader<'_>, consumers: &Consumers, rule: &RuleTable<'_>) -> GateRule {
    let RuleTable { condition, caseless_regex, table } = rule;
    let prefix = &condition.prefix();
    let mut tables = GateRoute { path_prefix: prefix.clone(), ..GateRoute::default() };
    for (key, node) in policies(*table).filter(|(key, _)| *key != "acme_challenge") {
        let directions = ["request", "response"].map(|direction| node.get(direction));
        if let Some(off) =
            directions.into_iter().flatten().chain([node]).find(|node| node.as_boolean() == Some(false))
        {
            let help = "a rule only adds to the policies of the tenant and its routes; leave the key out";
            reader.diagnostics.error_with(off.location, format!("a rule cannot turn `{key}` off"), help);
        } else if key != "rewrite"
            && let Some(policy) = POLICIES.iter().find(|policy| policy.key.name == key)
        {
            (policy.read)(Section { prefix, is_route: false, table, reader, consumers }, &mut tables);
        }
    }
    if let Some(entry) = table.entry("cors")
        && tables.cors.as_ref().is_some_and(|cors| cors.table.trusts_every_page())
    {
        let message = "`**` with `credentials` lets every page act for the tenant's users";
        reader.diagnostics.warn(entry.location, message, "list the origins, or remove `credentials`");
    }
    let rewrite = table.entry("rewrite").filter(|entry| entry.node.as_boolean() != Some(false));
    GateRule {
        condition: condition.clone(),
        tables,
        labels: table.optional("labels", RuleLabels::read).map(|labels| Arc::new(labels.value)),
        is_acme_challenge: acme_challenge::read(table, condition),
        caseless_regex: caseless_regex.clone(),
        rewrite: rewrite.and_then(|entry| {
            url_rewrite::read(reader.diagnostics, &entry.node, condition.path_regex.as_ref())
        }),
        digests: policies(*table).map(|(key, node)| (key, reader.canonical(node).digest())).collect(),
    }
}

const KEYS: [&str; 13] = [
    "access",
    "acme_challenge",
    "ask",
    "cors",
    "fail",
    "headers",
    "labels",
    "lifts",
    "limits",
    "networks",
    "respond",
    "rewrite",
    "waf",
];
