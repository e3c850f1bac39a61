//! Tests that the JSON schema and the parser for scenarios agree, on all scenario files and on invalid
//! ones.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs;
use std::path::Path;

use graticule_node_reader::source::Source;
use graticule_node_reader::value_readers::{parse_duration, parse_size};
use graticule_sim::generated;
use graticule_sim::scenario::{Scenario, schema};
use serde_json::Value;

/// Validates `value` against the schema and returns the errors. Supports the subset of JSON Schema that
/// the schema uses, and panics on anything else.
fn faults(schema: &Value, value: &Value, at: &str) -> Vec<String> {
    let mut found = Vec::new();
    for (keyword, says) in schema.as_object().unwrap() {
        match keyword.as_str() {
            "type" => {
                let types = says.as_array().cloned().unwrap_or_else(|| vec![says.clone()]);
                if !types.iter().any(|name| is(value, name.as_str().unwrap())) {
                    found.push(format!("{at}: no {says}"));
                }
            }
            "oneOf" => {
                let tried = says.as_array().unwrap().iter().map(|branch| faults(branch, value, at));
                let tried: Vec<_> = tried.collect();
                if tried.iter().filter(|faults| faults.is_empty()).count() != 1 {
                    found.push(format!("{at}: not one of the kinds: {tried:?}"));
                }
            }
            "const" if value != says => found.push(format!("{at}: not {says}")),
            "minItems" | "minProperties"
                if count(value).is_some_and(|count| count < says.as_u64().unwrap()) =>
            {
                found.push(format!("{at}: fewer than {says}"));
            }
            "maxItems" | "maxProperties"
                if count(value).is_some_and(|count| count > says.as_u64().unwrap()) =>
            {
                found.push(format!("{at}: more than {says}"));
            }
            "enum" if !says.as_array().unwrap().contains(value) => {
                found.push(format!("{at}: none of {says}"));
            }
            "minimum" if value.as_f64().is_some_and(|value| value < says.as_f64().unwrap()) => {
                found.push(format!("{at}: below {says}"));
            }
            "maximum" if value.as_f64().is_some_and(|value| value > says.as_f64().unwrap()) => {
                found.push(format!("{at}: above {says}"));
            }
            "$schema" | "default" | "title" | "description" | "properties" | "enum" | "minimum"
            | "maximum" | "const" | "minItems" | "maxItems" | "minProperties" | "maxProperties" => {}
            "pattern" => {
                let text = value.as_str().unwrap_or_default();
                let fits = match says.as_str().unwrap() {
                    "^[A-Z]{2}$" => text.len() == 2 && text.bytes().all(|byte| byte.is_ascii_uppercase()),
                    "^([0-9]+(ms|s|m|h|d))+$" => parse_duration(text).is_some(),
                    "^[0-9]+ ?([KMGT]i?|k)?B$" => !value.is_string() || parse_size(text).is_some(),
                    other => panic!("unsupported pattern {other}"),
                };
                found.extend((!fits).then(|| format!("{at}: does not match {says}")));
            }
            "required" => {
                let missing =
                    says.as_array().unwrap().iter().filter(|key| value.get(key.as_str().unwrap()).is_none());
                found.extend(missing.map(|key| format!("{at}: without {key}")));
            }
            "items" => {
                for (number, item) in value.as_array().into_iter().flatten().enumerate() {
                    found.extend(faults(says, item, &format!("{at}/{number}")));
                }
            }
            "additionalProperties" => {
                for (key, item) in value.as_object().into_iter().flatten() {
                    let at = format!("{at}/{key}");
                    match (schema.pointer(&format!("/properties/{key}")), says) {
                        (Some(known), _) => found.extend(faults(known, item, &at)),
                        (None, Value::Bool(false)) => found.push(format!("{at}: unknown")),
                        (None, says) => found.extend(faults(says, item, &at)),
                    }
                }
            }
            other => panic!("unsupported keyword {other}"),
        }
    }
    found
}

/// Returns the number of items or keys.
fn count(value: &Value) -> Option<u64> {
    let length = value.as_array().map(Vec::len).or_else(|| value.as_object().map(serde_json::Map::len));
    length.map(|length| length as u64)
}

fn is(value: &Value, name: &str) -> bool {
    match name {
        "object" => value.is_object(),
        "array" => value.is_array(),
        "string" => value.is_string(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        other => panic!("unsupported type {other}"),
    }
}

fn check(text: &str) -> Vec<String> {
    let value: Value =
        toml::from_str::<toml::Value>(text).map(|value| serde_json::to_value(value).unwrap()).unwrap();
    faults(&schema(), &value, "")
}

fn files(directory: &str) -> Vec<String> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory);
    fs::read_dir(directory).unwrap().map(|entry| fs::read_to_string(entry.unwrap().path()).unwrap()).collect()
}

#[test]
fn every_scenario_is_valid_according_to_the_schema() {
    let written = ["scenarios", "regressions", "fleets", "consumers"].into_iter().flat_map(files);
    let written = written.chain((0..5).map(generated::text_with_consumers));
    let written = written.chain((0..5).map(generated::text_with_moves));
    for text in
        written.chain((0..50).flat_map(|seed| [generated::text(seed), generated::text_with_history(seed)]))
    {
        let (scenario, found) = Scenario::parse("file", &Source::new("file", text.clone()));
        assert!(scenario.is_some(), "{found:?}");
        assert_eq!(check(&text), [""; 0], "{text}");
    }
}

#[test]
fn the_schema_rejects_what_the_parser_rejects() {
    let text = include_str!("../scenarios/region-lost.toml");
    for (from, to) in [
        ("title =", "xyzzy = 1\ntitle ="),
        ("[regions.eu-central]", "[regions.eu-central]\nxyzzy = 1"),
        ("[tenants.union]", "[tenants.union]\nxyzzy = 1"),
        ("[load.union]", "[load.union]\nxyzzy = 1"),
        ("duration = \"60s\"", "duration = \"60\""),
        ("country = \"DE\"", "country = \"de\""),
        ("latitude = 50.11", "latitude = 95"),
        ("nodes = 3", "nodes = 0"),
        ("kind = \"crash\"", "kind = \"crush\""),
        ("least = 1", "least = 2"),
        ("at = \"20s\"", ""),
        ("kind = \"crash\"", "kind = \"crash\"\nloss = 0.5"),
        ("kind = \"availability\"\n", "kind = \"availability\"\nmost = 0.5\n"),
        ("only = [\"no-compliant-region\"]", "only = [\"no-complient-region\"]"),
    ] {
        let broken = text.replacen(from, to, 1);
        assert_ne!(broken, text, "{from}");
        assert!(Scenario::parse("file", &Source::new("file", broken.clone())).0.is_none(), "{to}");
        assert!(!check(&broken).is_empty(), "{to}");
    }
}
