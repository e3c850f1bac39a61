//! Finds out whether all credentials that were enough for an operation still are.

use std::collections::BTreeSet;

use super::budget::Budget;
use crate::document::Document;
use crate::tree::Json;

/// The schemes that a client needs together, each once alone and once with each of its scopes.
type Requirement<'d> = BTreeSet<(&'d str, Option<&'d str>)>;

/// Takes each operation with its description. Returns `None` beyond the budget.
pub(super) fn demands_more(
    old: &Document,
    before: &Json,
    new: &Document,
    after: &Json,
    budget: &mut Budget,
) -> Option<bool> {
    let start = budget.left();
    let held = alternatives(old, before, budget)?;
    let demanded = alternatives(new, after, budget)?;
    budget.spend((start - budget.left()).saturating_mul(held.len()))?;
    Some(held.iter().any(|held| !demanded.iter().any(|demanded| demanded.is_subset(held))))
}

fn alternatives<'d>(
    document: &'d Document,
    operation: &'d Json,
    budget: &mut Budget,
) -> Option<Vec<Requirement<'d>>> {
    let written = operation.get("security").unwrap_or(&document.root()["security"]).items();
    budget.spend(written.len())?;
    let mut alternatives = vec![Requirement::new(); written.len().max(1)];
    for (requirement, schemes) in alternatives.iter_mut().zip(written) {
        for (scheme, scopes) in schemes.members() {
            for scope in scopes.items().iter().map(Json::as_str).chain([None]) {
                budget.read(scheme)?;
                budget.read(scope.unwrap_or_default())?;
                requirement.insert((scheme, scope));
            }
        }
    }
    Some(alternatives)
}
