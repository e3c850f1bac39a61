//! What is permitted in a description, but probably surprises its author.

use std::collections::BTreeSet;

use graticule_node_openapi::{Description, Fault, Operation};

pub(crate) fn of(description: &Description) -> Vec<String> {
    let operations = description.operations();
    let mut warnings = Vec::new();
    if operations.is_empty() {
        warnings
            .push("the description has no operations, so validation would refuse every request".to_owned());
    }
    let shared: BTreeSet<_> = operations
        .iter()
        .filter_map(|operation| operation.id.as_ref().filter(|id| **id != operation.name))
        .collect();
    warnings.extend(shared.into_iter().map(|id| {
        format!(
            "several operations have the operationId `{id}`, so logs and metrics name them by method and path"
        )
    }));
    for first in operations {
        warnings.extend(first.alternatives.iter().map(|index| {
            format!(
                "{} matches the same requests as {}, whose name they get",
                shown(&operations[*index]),
                shown(first)
            )
        }));
    }
    if warnings.len() > WARNINGS_MAX {
        let more = warnings.len() - WARNINGS_MAX;
        warnings.truncate(WARNINGS_MAX);
        warnings.push(format!("{more} more warnings are not shown"));
    }
    warnings
}

fn shown(operation: &Operation) -> String {
    format!("{} {}", operation.method, Fault::excerpt(&operation.path))
}

const WARNINGS_MAX: usize = 10;
