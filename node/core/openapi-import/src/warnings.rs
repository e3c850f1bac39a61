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
    warnings.extend(unknown_keys(description));
    if warnings.len() > WARNINGS_MAX {
        let more = warnings.len() - WARNINGS_MAX;
        warnings.truncate(WARNINGS_MAX);
        warnings.push(format!("{more} more warnings are not shown"));
    }
    warnings
}

/// Finds keys such as `requestbody`, whose contents would silently go unchecked.
fn unknown_keys(description: &Description) -> Vec<String> {
    let document = description.document();
    let mut warnings = Vec::new();
    for operation in description.operations() {
        let item = document.resolve(&document.root()["paths"][&operation.path]);
        let written = item[operation.method.to_ascii_lowercase()].as_object();
        let keys = written.into_iter().flat_map(serde_json::Map::keys);
        let unknown = keys.filter(|key| !key.starts_with("x-") && !OPERATION_KEYS.contains(&key.as_str()));
        warnings.extend(unknown.map(|key| {
            format!("{} has the unknown key `{}`, which is ignored", shown(operation), Fault::excerpt(key))
        }));
    }
    warnings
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
