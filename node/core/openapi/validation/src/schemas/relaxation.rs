//! Keeps a constraint that is left out from refusing valid requests.
//!
//! A schema without its pattern, or without a required member, accepts more. Below `not`, `oneOf` or `if`, that would make
//! the whole accept less.

use graticule_node_openapi::Json;
use serde_json::{Map, Value, json};

use super::keywords::{INEXACT, LENIENT, Nesting, definition_named, definition_of, descendants, nesting};

pub(super) fn relax(definitions: &mut [Json]) {
    relax_around(LENIENT, definitions);
    relax_around(INEXACT, definitions);
}

fn relax_around(mark: &str, definitions: &mut [Json]) {
    let mut users = vec![Vec::new(); definitions.len()];
    let mut pending = Vec::new();
    for (number, definition) in definitions.iter().enumerate() {
        for schema in descendants(definition) {
            pending.extend(schema.get(mark).map(|_| number));
            if let Some(target) = definition_of(schema) {
                users[target].push(number);
            }
        }
    }
    let mut is_inexact = vec![false; definitions.len()];
    while let Some(number) = pending.pop() {
        is_inexact[number] = true;
        pending.append(&mut users[number]);
    }
    for (number, definition) in definitions.iter_mut().enumerate() {
        if is_inexact[number] {
            let mut schema = std::mem::take(definition).to_value();
            relax_schema(&mut schema, mark, &is_inexact);
            *definition = schema.into();
        }
    }
}

/// Returns whether the schema accepts more than the written one.
fn relax_schema(schema: &mut Value, mark: &str, inexact_definitions: &[bool]) -> bool {
    let target = schema["$ref"].as_str().and_then(definition_named);
    let has_inexact_target = target.is_some_and(|number| inexact_definitions[number]);
    let Value::Object(schema) = schema else { return false };
    let is_marked = schema.remove(mark).is_some();
    let mut affected = Vec::new();
    for (keyword, value) in schema.iter_mut() {
        let relax = |found: bool, child: &mut Value| relax_schema(child, mark, inexact_definitions) || found;
        let is_affected = match (nesting(keyword), value) {
            (Some(Nesting::One), child) => relax(false, child),
            (Some(Nesting::List), Value::Array(list)) => list.iter_mut().fold(false, relax),
            (Some(Nesting::ByName), Value::Object(map)) => map.values_mut().fold(false, relax),
            _ => false,
        };
        if is_affected {
            affected.push(keyword.clone());
        }
    }
    for keyword in &affected {
        match keyword.as_str() {
            "not" => remove(schema, &["not"]),
            "if" => remove(schema, &["if", "then", "else"]),
            "contains" => remove(schema, &["maxContains"]),
            "oneOf" => {
                let any = json!({ "anyOf": schema.remove("oneOf") });
                if let Value::Array(all) = schema.entry("allOf").or_insert_with(|| json!([])) {
                    all.push(any);
                }
            }
            _ => {}
        }
    }
    let is_inexact = is_marked || has_inexact_target || !affected.is_empty();
    if mark == LENIENT {
        // `required` and `format` evaluate nothing, but `then` and `else` may have.
        if affected.iter().any(|keyword| keyword == "if") {
            schema.insert(INEXACT.into(), "".into());
        }
    } else if is_marked || has_inexact_target || affected.iter().any(|keyword| keyword != "properties") {
        // What is left out may have evaluated members or items.
        remove(schema, &["unevaluatedProperties", "unevaluatedItems"]);
    }
    is_inexact
}

fn remove(schema: &mut Map<String, Value>, keywords: &[&str]) {
    for keyword in keywords {
        schema.remove(*keyword);
    }
}
