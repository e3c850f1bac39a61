//! The keywords that contain schemas, and the references between translated schemas.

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
/// Marks one that does so only because it does not require its `readOnly` members.
pub(super) const REQUIRES_LESS: &str = "title";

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
pub(super) fn children(schema: &Value) -> Vec<(&str, &Value)> {
    let mut children = Vec::new();
    for (keyword, value) in schema.as_object().into_iter().flatten() {
        let keyword = keyword.as_str();
        match (nesting(keyword), value) {
            (Some(Nesting::One), _) => children.push((keyword, value)),
            (Some(Nesting::List), Value::Array(list)) => {
                children.extend(list.iter().map(|one| (keyword, one)));
            }
            (Some(Nesting::ByName), Value::Object(map)) => {
                children.extend(map.values().map(|one| (keyword, one)));
            }
            _ => {}
        }
    }
    children
}

pub(super) fn reference(definition: usize) -> Value {
    json!({ "$ref": format!("{DEFINITIONS}{definition}") })
}

/// Returns the number of the definition that a translated schema refers to.
pub(crate) fn definition_of(schema: &Value) -> Option<usize> {
    schema.get("$ref")?.as_str()?.strip_prefix(DEFINITIONS)?.parse().ok()
}

const DEFINITIONS: &str = "#/$defs/";
