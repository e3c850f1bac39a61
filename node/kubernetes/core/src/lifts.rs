//! Writes the key `lifts` of each rule, which declares that the rule is meant to lack protections that other rules have.
//!
//! Without it, nodes treat such a difference as a hazard. In Kubernetes it is intended, because each rule has only the
//! policies that it states, and the API prescribes the order of rules. The exception is a rewrite that leads around a
//! restriction to the same backend: that restriction is lifted only if the resource's annotation lists it.

use std::collections::BTreeSet;

use graticule_node_editing::backends_of;
use serde_json::{Value, json};

use crate::model::Table;

/// What decides whether one rule bypasses another: its protections, its backends, and whether it rewrites requests.
struct Way<'p> {
    protections: BTreeSet<&'static str>,
    backends: BTreeSet<&'p str>,
    rewrites: bool,
}

/// Completes the `lifts` of each rule, which so far are those of its [annotation](LIFTS_ANNOTATION).
pub(crate) fn complete(content: &mut [Table], pools: &Table) {
    let ways: Vec<_> = content.iter().map(|rule| Way::of(rule, pools)).collect();
    let mut losable: BTreeSet<_> = ways.iter().flat_map(|way| way.protections.iter().copied()).collect();
    losable.extend(ways.iter().any(|way| way.rewrites).then_some("budgets"));
    for (rule, way) in content.iter_mut().zip(&ways) {
        let stated = rule.remove("lifts").unwrap_or_default();
        let is_stated = |name: &str| stated.as_array().is_some_and(|names| names.contains(&json!(name)));
        let is_intended =
            |name: &&str| is_stated(name) || !ways.iter().any(|other| way.bypasses(other, name));
        let lifts: Vec<_> = losable.iter().copied().filter(is_intended).collect();
        // A single rule can only be missed with another method.
        if !lifts.is_empty() && (ways.len() > 1 || rule.contains_key("methods")) {
            rule.insert("lifts".to_owned(), json!(lifts));
        }
    }
}

impl<'p> Way<'p> {
    fn of(rule: &Table, pools: &'p Table) -> Self {
        let policies = RESTRICTIONS.into_iter().chain(["headers", "limits"]);
        let mut protections: BTreeSet<_> = policies.filter(|key| rule.contains_key(*key)).collect();
        let status = rule.get("respond").and_then(|respond| respond.get("status")).and_then(Value::as_u64);
        protections.extend(status.is_some_and(|status| status >= 400).then_some("respond"));
        Self { protections, backends: backends_of(rule, pools), rewrites: rule.contains_key("rewrite") }
    }

    /// Returns whether it may lead to the paths of `other` without the restriction `name`.
    fn bypasses(&self, other: &Self, name: &str) -> bool {
        (self.rewrites || other.rewrites)
            && RESTRICTIONS.contains(&name)
            && other.protections.contains(name)
            && !self.protections.contains(name)
            && !self.backends.is_disjoint(&other.backends)
    }
}

/// The annotation of an Ingress or route that lists the restrictions which it is meant to lack.
pub(crate) const LIFTS_ANNOTATION: &str = "graticule.example/lifts";
/// The policies of a rule that keep clients out.
pub(crate) const RESTRICTIONS: [&str; 4] = ["access", "ask", "networks", "waf"];
