//! What is permitted in a description, but probably surprises its author.

use std::collections::BTreeSet;

use graticule_node_openapi::{Description, Document, Fault, Operation};

pub(crate) fn of(description: &Description, document: &Document) -> Vec<String> {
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
    let unknown = operations.iter().flat_map(|operation| unknown_keys(document, operation));
    let mut all = warnings.into_iter().chain(unknown);
    let mut warnings: Vec<_> = all.by_ref().take(WARNINGS_MAX).collect();
    let more = all.count();
    if more > 0 {
        warnings.push(format!("{more} more warnings are not shown"));
    }
    warnings
}

/// Finds keys such as `requestbody`, whose contents would silently go unchecked.
fn unknown_keys(document: &Document, operation: &Operation) -> impl Iterator<Item = String> {
    let item = document.resolve(&document.root()["paths"][&operation.path]);
    let keys =
        item[&operation.method.to_ascii_lowercase()].members().take(KEYS_CHECKED_MAX).map(|(key, _)| key);
    keys.filter(|key| !key.starts_with("x-") && !OPERATION_KEYS.contains(key)).map(|key| {
        format!("{} has the unknown key `{}`, which is ignored", shown(operation), Fault::excerpt(key))
    })
}

fn shown(operation: &Operation) -> String {
    format!("{} {}", operation.method, Fault::excerpt(&operation.path))
}

const OPERATION_KEYS: [&str; 12] = [
    "callbacks",
    "deprecated",
    "description",
    "externalDocs",
    "operationId",
    "parameters",
    "requestBody",
    "responses",
    "security",
    "servers",
    "summary",
    "tags",
];
const WARNINGS_MAX: usize = 10;
/// For each operation. Through references, thousands of them can share one huge object.
const KEYS_CHECKED_MAX: usize = 64;
