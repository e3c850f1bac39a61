//! `ejection`: the passive health checks of a pool.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;

use super::{is_disabled, location_of};
use crate::policy::EjectionRule;

/// Reads `ejection`, which `false` disables.
pub(super) fn ejection(pool: &Table<'_>) -> Option<EjectionRule> {
    let written = pool.entry("ejection").map(|entry| &entry.node);
    if written.is_some_and(is_disabled) {
        return None;
    }
    Some(pool.or("ejection", EjectionRule::default(), rule))
}

fn rule(diagnostics: &Diagnostics, node: &Node) -> Option<EjectionRule> {
    let rule = EjectionRule::read(diagnostics, node)?;
    if rule.base > rule.max {
        diagnostics.error_with(
            location_of(node, ["base", "max"]),
            "the first time out is longer than the longest",
            "shorten `base`, or lengthen `max`",
        );
    }
    Some(rule)
}
