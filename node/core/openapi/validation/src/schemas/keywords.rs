//! The keywords that contain schemas, and the references between translated schemas.

use graticule_node_openapi::Json;
use serde_json::{Value, json};

/// How a keyword contains its schemas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Nesting {
    One,
    List,
    ByName,
}

/// Marks a translated schema that accepts more than the written one.
pub(super) const INEXACT: &str = "$comment";
/// Marks one that does so but evaluates the same members, as with a lenient format or an optional `readOnly` member.
pub(super) const LENIENT: &str = "title";

pub(super) fn nesting(keyword: &str) -> Option<Nesting> {
    match keyword {
        "not"
        | "if"
        | "then"
        | "else"
        | "items"
        | "contains"
        | "additionalProperties"
        | "propertyNames"
        | "unevaluatedItems"
        | "unevaluatedProperties" => Some(Nesting::One),
        "allOf" | "anyOf" | "oneOf" | "prefixItems" => Some(Nesting::List),
        "properties" | "patternProperties" | "dependentSchemas" => Some(Nesting::ByName),
        _ => None,
    }
}

/// Returns whether the keyword's schemas apply to the value itself, not to its items or members.
pub(super) fn is_in_place(keyword: &str) -> bool {
    matches!(keyword, "allOf" | "anyOf" | "oneOf" | "not" | "if" | "then" | "else" | "dependentSchemas")
}

/// Returns the schemas directly within a translated one, with their keywords.
pub(super) fn children(schema: &Json) -> Vec<(&str, &Json)> {
    let mut children = Vec::new();
    for (keyword, value) in schema.members() {
        match (nesting(keyword), value) {
            (Some(Nesting::One), _) => children.push((keyword, value)),
            (Some(Nesting::List), Json::Array(list)) => {
                children.extend(list.iter().map(|one| (keyword, one)));
            }
            (Some(Nesting::ByName), Json::Object(map)) => {
                children.extend(map.iter().map(|(_, one)| (keyword, one)));
            }
            _ => {}
        }
    }
    children
}

/// Returns a translated schema and all schemas within it, without following references.
pub(super) fn descendants(schema: &Json) -> impl Iterator<Item = &Json> {
    let mut open = vec![schema];
    std::iter::from_fn(move || {
        let schema = open.pop()?;
        open.extend(children(schema).into_iter().map(|(_, child)| child));
        Some(schema)
    })
}

pub(super) fn reference(definition: usize) -> Value {
    json!({ "$ref": format!("{DEFINITIONS}{definition}") })
}

/// Returns the number of the definition that a translated schema refers to.
pub(crate) fn definition_of(schema: &Json) -> Option<usize> {
    definition_named(schema["$ref"].as_str()?)
}

/// Returns the number of the definition that the text of a `$ref` names.
pub(super) fn definition_named(reference: &str) -> Option<usize> {
    reference.strip_prefix(DEFINITIONS)?.parse().ok()
}

const DEFINITIONS: &str = "#/$defs/";
