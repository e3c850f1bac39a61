//! Compares two versions of the policies of a tenant's content rules. Rules are paired by their matches.

use std::collections::BTreeMap;

use graticule_node_http::path_prefix::PathPrefix;

use super::differences::Difference;
use super::versions::{Versions, paired};
use super::{Effect, requests};
use crate::document::TenantDocument;
use crate::policy::{GateRoute, GateRule};
use crate::rules::POLICIES;
use crate::rules::route_policy::Comparison;

/// Returns one difference for each policy that was added, removed or changed, and for each rule with restrictions
/// that loses requests to another one.
pub(super) fn differences(before: &TenantDocument, after: &TenantDocument) -> Vec<Difference> {
    let [old, new] = [before, after].map(positions);
    let moves: Vec<_> = new
        .iter()
        .map(|(title, at)| (old.get(title).copied(), *at, after.content[*at].condition.prefix()))
        .collect();
    let mut found = Vec::new();
    for (title, versions) in paired(&old, &new) {
        let old_rule = versions.before().and_then(|at| policies(before, *at));
        let new_rule = versions.after().and_then(|at| policies(after, *at));
        found.extend(compare(title, old_rule, new_rule));
        if let (Versions::Both(old_at, new_at), Some(rule)) = (versions, old_rule)
            && rule.restricts()
        {
            let overtakes = |(was, at, prefix): &(Option<usize>, usize, PathPrefix)| {
                let prefixes = [prefix, &rule.tables.path_prefix];
                at < new_at
                    && was.is_none_or(|was| was > *old_at)
                    && (prefixes[0].matches(prefixes[1].as_str())
                        || prefixes[1].matches(prefixes[0].as_str()))
            };
            if moves.iter().any(overtakes) {
                found.push(Difference::new(Effect::Opens, format!("{title} loses requests to another rule")));
            }
        }
    }
    found
}

/// Returns whether both have the same rules, including those that an earlier one with the same matches hides.
pub(super) fn have_same_rules(before: &TenantDocument, after: &TenantDocument) -> bool {
    let digests = |document, at| policies(document, at).map_or(&[][..], |rule| &rule.digests[..]);
    before.content == after.content
        && (0..before.content.len()).all(|at| digests(before, at) == digests(after, at))
}

/// Returns the position of each rule by its description. Of several with the same matches, the first counts.
fn positions(document: &TenantDocument) -> BTreeMap<String, usize> {
    let mut positions = BTreeMap::new();
    for (at, rule) in document.content.iter().enumerate() {
        positions.entry(requests::rule(rule)).or_insert(at);
    }
    positions
}

fn policies(document: &TenantDocument, position: usize) -> Option<&GateRule> {
    document.gate.as_ref()?.gate.rules.get(position)
}

fn compare(title: &str, before: Option<&GateRule>, after: Option<&GateRule>) -> Vec<Difference> {
    let none = GateRoute::default();
    let [old, new] = [before, after].map(|rule| rule.map_or(&none, |rule| &rule.tables));
    let [old_keys, new_keys] =
        [before, after].map(|rule| rule.into_iter().flat_map(|rule| rule.digests.iter().copied()));
    let mut found = Vec::new();
    for (key, versions) in paired(old_keys, new_keys) {
        let change = match versions {
            Versions::Both(old, new) if old == new => continue,
            Versions::Both(..) => "changed",
            Versions::Added(_) => "added",
            Versions::Removed(_) => "removed",
        };
        // The routes of a rewritten path restrict the request too, so a rule's rewrite bypasses none of them.
        let policy = POLICIES.iter().find(|policy| policy.key.name == key);
        let effect = match policy {
            Some(policy) => (policy.key.effect)(Comparison { old, new, new_gate: None }),
            None if key == "acme_challenge" => {
                Effect::narrows_if(after.is_none_or(|rule| !rule.is_acme_challenge))
            }
            None => Effect::Neutral,
        };
        found.push(Difference::new(effect.within_rule(), format!("{title}: {key} {change}")));
    }
    found
}
