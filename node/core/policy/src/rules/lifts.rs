//! `lifts`: the protections that a tenant, route or content rule is meant to lack.

use std::collections::BTreeSet;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::forms::{self, Form};
use graticule_node_reader::key;
use graticule_node_reader::shape::{Key, Shape};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{text, values};

use super::explanation::Explanation;
use super::route_policy::{Comparison, Protection, RoutePolicy, Scope, Section};
use super::{GateRoute, POLICIES};
use crate::effect::Effect;

/// The key `lifts`. Routes do not inherit it.
pub(super) struct Lifts;

impl RoutePolicy for Lifts {
    const DECLARED: Key = key!(
        "lifts",
        "The protections that are meant to be lacking here. Other losses are refused.",
        shape()
    );
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, _: &mut GateRoute) {
        section.table.optional(Self::KEY, values(NAMES_MAX, name));
    }

    fn effect(_: Comparison<'_>) -> Effect {
        Effect::Neutral
    }

    fn protection() -> Protection {
        Protection::None
    }

    fn explain(_: &mut Explanation<'_>) {
        // The policies that it names explain what is left of them.
    }
}

/// Returns whether the `lifts` of a table names a policy.
pub(crate) fn is_lifted(table: &Table<'_>, policy: &str) -> bool {
    let names = table.entry(Lifts::KEY).and_then(|entry| entry.node.as_list());
    names.is_some_and(|names| names.iter().any(|name| name.as_text() == Some(policy)))
}

/// Returns the keys of the policies that protect a backend.
pub(crate) fn protecting_keys() -> impl Iterator<Item = &'static str> + Clone {
    let protecting = POLICIES.iter().filter(|policy| !matches!((policy.protection)(), Protection::None));
    protecting.map(|policy| policy.key.name)
}

/// Describes the key.
pub(crate) fn shape() -> Shape {
    forms::values(NAMES_MAX, forms::words(names().collect::<BTreeSet<_>>())).describe()
}

fn names() -> impl Iterator<Item = &'static str> + Clone {
    protecting_keys().chain(["budgets", "residency", UNCHECKED])
}

fn name(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let written = text(diagnostics, node)?;
    let known = names();
    if !known.clone().any(|key| key == written) {
        diagnostics.unknown(node.location, "protection", &written, known);
    }
    Some(written)
}

/// Stands for all protections that the analysis has not reached when it stops early.
pub(crate) const UNCHECKED: &str = "unchecked";
const NAMES_MAX: usize = 32;
