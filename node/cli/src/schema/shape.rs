//! The notation in which the files beside this one declare keys, and its translation to JSON Schema.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::{Value, json};

/// The keys of each table, by the table's name. The key `...` includes the keys of another table.
#[derive(Debug, Deserialize)]
#[serde(transparent)]
pub(super) struct Tables(BTreeMap<String, BTreeMap<String, Shape>>);

/// What a value may be. Each of the attributes from `type` to `table` adds an alternative. Ranges are inclusive.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Shape {
    /// Any value of these JSON types, which are separated by spaces.
    #[serde(rename = "type")]
    pub(super) types: String,
    /// Single strings and booleans.
    pub(super) values: Vec<Value>,
    pub(super) integer: Option<[i64; 2]>,
    pub(super) number: Option<[i64; 2]>,
    /// A number of bytes, or a string with a unit.
    pub(super) size: Option<[i64; 2]>,
    pub(super) duration: Option<[String; 2]>,
    /// A list of such items.
    pub(super) list: Option<Box<Shape>>,
    /// A table of such values, whose keys the operator chooses.
    pub(super) map: Option<Box<Shape>>,
    /// The name of one of the [`Tables`].
    pub(super) table: Option<String>,
    /// The greatest length of `list` or `map`.
    pub(super) max: Option<usize>,
    /// A regular expression for the keys of `map`.
    pub(super) names: Option<String>,
    /// Whether the key is needed regardless of other keys and files.
    pub(super) required: bool,
    pub(super) default: Option<Value>,
    /// The default in words, if no single value stands for it.
    pub(super) otherwise: Option<String>,
    pub(super) about: Option<String>,
}

impl Tables {
    /// Returns a table's own keys and those that it includes.
    pub(super) fn keys(&self, table: &str) -> BTreeMap<&str, &Shape> {
        let own = self.0.get(table).into_iter().flatten();
        let mut keys: BTreeMap<&str, &Shape> = own.map(|(key, shape)| (key.as_str(), shape)).collect();
        if let Some(included) = keys.remove("...").and_then(|shape| shape.table.as_deref()) {
            keys.extend(self.keys(included));
        }
        keys
    }
}

impl Shape {
    /// Returns the schema with all tables in place. Taplo would ignore a description beside `$ref`, and would not
    /// name a misspelt key within `anyOf`.
    pub(super) fn schema(&self, tables: &Tables) -> Value {
        let open_types = self.open_types();
        let mut types = open_types.clone();
        types.extend(self.values.iter().map(|value| if value.is_string() { "string" } else { "boolean" }));
        let mut schema = json!({});
        schema["type"] = if types.len() == 1 { json!(types.first()) } else { json!(types) };
        if open_types.is_empty() {
            schema["enum"] = json!(self.values);
        } else if !self.values.is_empty() {
            schema["anyOf"] = json!([{ "enum": self.values }, { "type": open_types }]);
        }
        if let Some([least, most]) = self.range() {
            schema["minimum"] = json!(least);
            schema["maximum"] = json!(most);
        }
        if self.size.is_some() {
            schema["pattern"] = json!("^[0-9]+ ?(k|[KMGT]i?)?B$");
        }
        if self.duration.is_some() {
            schema["pattern"] = json!("^([0-9]+(d|h|m|s|ms))+$");
        }
        if let Some(default) = &self.default {
            schema["default"] = default.clone();
        }
        if let Some(about) = &self.about {
            // JSON Schema cannot compare durations.
            let range = self.duration.iter().map(|[least, most]| format!("From {least} to {most}."));
            let otherwise = self.otherwise.iter().map(|otherwise| format!("Default: {otherwise}."));
            let sentences: Vec<_> = std::iter::once(about.clone()).chain(range).chain(otherwise).collect();
            schema["description"] = json!(sentences.join(" "));
        }
        self.add_members(&mut schema, tables);
        schema
    }

    fn add_members(&self, schema: &mut Value, tables: &Tables) {
        if let Some(item) = &self.list {
            schema["items"] = item.schema(tables);
        }
        if let Some(table) = &self.table {
            let mut required: Vec<&str> = Vec::new();
            for (key, shape) in tables.keys(table) {
                schema["properties"][key] = shape.schema(tables);
                required.extend(shape.required.then_some(key));
            }
            if !required.is_empty() {
                schema["required"] = json!(required);
            }
            schema["additionalProperties"] = json!(false);
        }
        match (&self.map, &self.names) {
            (Some(value), Some(names)) => {
                schema["patternProperties"][names] = value.schema(tables);
                schema["additionalProperties"] = json!(false);
            }
            (Some(value), None) => schema["additionalProperties"] = value.schema(tables),
            (None, _) => {}
        }
        if let Some(max) = self.max {
            schema[if self.list.is_some() { "maxItems" } else { "maxProperties" }] = json!(max);
        }
    }

    /// Returns the JSON types of all alternatives but `values`.
    pub(super) fn open_types(&self) -> BTreeSet<&str> {
        let implied = [
            self.integer.or(self.size).map(|_| "integer"),
            self.number.map(|_| "number"),
            (self.size.is_some() || self.duration.is_some()).then_some("string"),
            self.list.is_some().then_some("array"),
            (self.map.is_some() || self.table.is_some()).then_some("object"),
        ];
        self.types.split_whitespace().chain(implied.into_iter().flatten()).collect()
    }

    pub(super) fn range(&self) -> Option<[i64; 2]> {
        self.integer.or(self.number).or(self.size)
    }
}
