//! Follows `$ref` during a comparison, and charges each reference to its `StepLimit`. Functions return `None` once that is used
//! up.

use graticule_node_base::StepLimit;

use crate::document::{Document, reference};
use crate::tree::Json;

/// Follows `$ref` to the first value that has none.
pub(super) fn resolve<'d>(document: &'d Document, value: &'d Json, steps: &StepLimit) -> Option<&'d Json> {
    follow(document, value, steps, |_| false)
}

/// Like [`resolve`], but stops at a value for which `is_target` is true.
pub(super) fn follow<'d>(
    document: &'d Document,
    value: &'d Json,
    steps: &StepLimit,
    is_target: impl Fn(&Json) -> bool,
) -> Option<&'d Json> {
    steps.spend(0)?;
    let mut last = value;
    for link in document.chain(value) {
        steps.read(reference(link).unwrap_or_default())?;
        last = link;
        if is_target(link) {
            break;
        }
    }
    Some(last)
}
