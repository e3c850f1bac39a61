//! The changes between two descriptions that break existing clients.

use std::collections::{BTreeMap, BTreeSet};

use crate::description::Description;
use crate::operation::Operation;
use crate::template::{Segment, Template};

mod change;
mod constraints;
mod operation;
mod references;
mod schemas;
mod security;
mod value;
mod variant;

use change::Breakage;
pub use change::BreakingChange;
use schemas::Comparison;

/// Returns what can break clients of `old` on a route with the path prefix `prefix`, sorted.
pub fn breaking_changes(old: &Description, new: &Description, prefix: &str) -> Vec<BreakingChange> {
    if old == new {
        return Vec::new();
    }
    let (old_base, new_base) = (old.base_path(prefix), new.base_path(prefix));
    let mut by_shape = BTreeMap::new();
    let mut by_path = BTreeMap::new();
    for operation in new.operations() {
        by_shape.entry((operation.method, shape(new_base, operation))).or_insert(operation);
        by_path.insert((operation.method, format!("{new_base}{}", operation.path)), operation);
    }
    let (old_document, new_document) = (old.document(), new.document());
    let mut comparison = Comparison::new(&old_document, &new_document);
    let mut changes = BTreeSet::new();
    for before in old.operations() {
        let after = by_path
            .get(&(before.method, format!("{old_base}{}", before.path)))
            .or_else(|| by_shape.get(&(before.method, shape(old_base, before))));
        let breakages = after.map_or_else(
            || [Breakage::Removed].into(),
            |after| operation::compare(before, after, &mut comparison),
        );
        let change = |breakage| BreakingChange { path: before.path.clone(), method: before.method, breakage };
        let listed = if changes.len() < DETAILED_CHANGES_MAX { breakages.len() } else { 1 };
        changes.extend(breakages.into_iter().take(listed).map(change));
    }
    changes.into_iter().collect()
}

/// Returns what decides which requests an operation gets. The names of its variables do not.
fn shape(base: &str, operation: &Operation) -> Option<Vec<Segment>> {
    Template::parse(&format!("{base}{}", operation.path)).ok().map(|template| template.segments)
}

/// Beyond this many changes, each operation gets only its first. One shared schema can cause a million.
const DETAILED_CHANGES_MAX: usize = 10_000;

#[cfg(test)]
mod tests;
