//! The JSON schemas that providers can enforce.

use crate::json::{Array, Escaped, Json, Object, ObjectWriter, escape};

/// Returns a schema that Anthropic can enforce. As in its SDK, other constraints move to the description.
pub(super) fn for_anthropic(schema: Json<'_>) -> String {
    rewritten(schema, DEPTH_MAX)
}

fn rewritten(schema: Json<'_>, depth_left: usize) -> String {
    let Some((object, depth_left)) = schema.as_object().zip(depth_left.checked_sub(1)) else {
        return schema.to_string();
    };
    let mut kept = ObjectWriter::new();
    let mut moved = ObjectWriter::new();
    for (key, value) in object.iter() {
        match key {
            "description" => {}
            "properties" | "$defs" | "definitions" if let Some(named) = value.as_object() => {
                let all = named.iter().map(|(name, schema)| (name, rewritten(schema, depth_left)));
                kept.add(key, all.fold(ObjectWriter::new(), |all, (name, schema)| all.with(name, schema)));
            }
            "anyOf" | "oneOf" | "allOf" if let Some(variants) = value.as_array() => {
                let key = if key == "oneOf" && object.get("anyOf").is_null() { "anyOf" } else { key };
                let all: Vec<_> =
                    variants.into_iter().map(|variant| rewritten(variant, depth_left)).collect();
                kept.add(key, Array(&all));
            }
            "items" => kept.add(key, rewritten(value, depth_left)),
            "minItems" if value.as_u64().is_some_and(|count| count <= 1) => kept.add(key, value),
            "format" if STRING_FORMATS.contains(&value.escaped()) => kept.add(key, value),
            _ if UNENFORCED.contains(&key) => moved.add(key, value),
            _ => kept.add(key, value),
        }
    }
    // An object without properties could then only be empty.
    if !object.get("properties").is_null() && object.get("additionalProperties").is_null() {
        kept.add("additionalProperties", false);
    }
    if moved.is_empty() {
        return kept.copying("description", &object).finish();
    }
    let description = object.get("description").escaped();
    let separator = if description.is_empty() { "" } else { r"\n\n" };
    let joined = [description, separator, &escape(&moved.finish())].concat();
    kept.with("description", Escaped(&joined)).finish()
}

/// Returns whether `OpenAI` can enforce a schema: each object requires all of its properties, and permits no others.
pub(super) fn is_closed(schema: Json<'_>) -> bool {
    is_closed_within(&schema.members(), DEPTH_MAX)
}

fn is_closed_within(schema: &Object<'_>, depth_left: usize) -> bool {
    let Some(depth_left) = depth_left.checked_sub(1) else { return false };
    let is_closed = |inner: Json<'_>| is_closed_within(&inner.members(), depth_left);
    let properties = schema.get("properties").members().iter().count();
    let required = schema.get("required").as_array().map_or(0, |names| names.len());
    let is_open = schema.get("additionalProperties").as_bool() != Some(false) || required < properties;
    if is_open && (properties > 0 || schema.kind() == "object") {
        return false;
    }
    schema.iter().all(|(key, value)| match key {
        "properties" | "$defs" | "definitions" => value.members().iter().all(|(_, inner)| is_closed(inner)),
        "anyOf" => value.as_array().into_iter().flatten().all(is_closed),
        "items" => is_closed(value),
        "allOf" | "oneOf" => false,
        _ => true,
    })
}

/// Each level reads and copies all that is below it.
const DEPTH_MAX: usize = 16;
const STRING_FORMATS: [&str; 10] =
    ["date-time", "time", "date", "duration", "email", "hostname", "uri", "ipv4", "ipv6", "uuid"];
const UNENFORCED: [&str; 19] = [
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
    "minLength",
    "maxLength",
    "format",
    "minItems",
    "maxItems",
    "uniqueItems",
    "contains",
    "prefixItems",
    "minProperties",
    "maxProperties",
    "propertyNames",
    "patternProperties",
    "discriminator",
    "not",
];
