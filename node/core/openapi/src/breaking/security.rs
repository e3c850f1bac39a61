//! Finds out whether all credentials that were enough for an operation still are.

use std::collections::BTreeSet;

use graticule_node_base::StepLimit;

use crate::document::Document;
use crate::tree::Json;

/// The schemes that a client needs together, each once alone and once with each of its scopes.
type Requirement<'d> = BTreeSet<(&'d str, Option<&'d str>)>;

/// Takes each operation with its description. Returns `None` beyond the limit of steps.
pub(super) fn demands_more(
    old: &Document,
    before: &Json,
    new: &Document,
    after: &Json,
    steps: &StepLimit,
) -> Option<bool> {
    let start = steps.left();
    let held = alternatives(old, before, steps)?;
    let demanded = alternatives(new, after, steps)?;
    steps.spend(((start - steps.left()) as usize).saturating_mul(held.len()))?;
    Some(held.iter().any(|held| !demanded.iter().any(|demanded| demanded.is_subset(held))))
}

fn alternatives<'d>(
    document: &'d Document,
    operation: &'d Json,
    steps: &StepLimit,
) -> Option<Vec<Requirement<'d>>> {
    let written = operation.get("security").unwrap_or(&document.root()["security"]).items();
    steps.spend(written.len())?;
    let mut alternatives = vec![Requirement::new(); written.len().max(1)];
    for (requirement, schemes) in alternatives.iter_mut().zip(written) {
        for (scheme, scopes) in schemes.members() {
            for scope in scopes.items().iter().map(Json::as_str).chain([None]) {
                steps.read(scheme)?;
                steps.read(scope.unwrap_or_default())?;
                requirement.insert((scheme, scope));
            }
        }
    }
    Some(alternatives)
}
