//! Translates the schemas of both dialects to JSON Schema 2020-12, as they apply to requests.
//!
//! The result has only keywords that constrain a value, and refers only to numbered definitions.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_openapi::{Dialect, Document, Json, Members, pointer};
use serde_json::{Map, Value, json};

use super::discriminator;
use super::error::SchemaError;
use super::inheritance::Inheritance;
use super::keywords::{INEXACT, LENIENT, Nesting, nesting, reference};
use super::patterns::{Patterns, unescape_angles};
use crate::formats::{Formats, LENIENT_CHECKS};

pub(super) struct Translation<'d> {
    document: &'d Document,
    dialect: Dialect,
    pub(super) formats: Formats,
    inheritance: Inheritance<'d>,
    pub(super) definitions: Vec<Json>,
    /// Where each definition is written. Those beyond `definitions` have yet to be translated.
    pub(super) pointers: Vec<String>,
    numbers: BTreeMap<String, usize>,
    pub(super) patterns: Patterns,
    pub(super) names: BTreeSet<Box<str>>,
    pub(super) unchecked: Vec<SchemaError>,
    /// The values that were read or copied. References can overlap, so the description's size is no limit.
    values: usize,
}

type Schema = Map<String, Value>;
type Names<'d> = BTreeSet<&'d str>;

impl<'d> Translation<'d> {
    pub(super) fn new(document: &'d Document, dialect: Dialect, formats: Formats) -> Self {
        Self {
            document,
            dialect,
            formats,
            inheritance: Inheritance::new(document),
            definitions: Vec::new(),
            pointers: Vec::new(),
            numbers: BTreeMap::new(),
            patterns: Patterns::default(),
            names: BTreeSet::new(),
            unchecked: Vec::new(),
            values: 0,
        }
    }

    /// Translates the schema at `at` with all that it refers to, and returns the number of its definition.
    pub(super) fn translate(&mut self, at: &str) -> Result<usize, SchemaError> {
        let number = self.number(at.to_owned());
        while let Some(at) = self.pointers.get(self.definitions.len()).cloned() {
            let written =
                self.document.get(&at).ok_or_else(|| SchemaError::new(&at, "there is no schema"))?;
            let translated = self.schema(written, &at, &Names::new())?;
            self.definitions.push(translated.into());
        }
        Ok(number)
    }

    fn number(&mut self, at: String) -> usize {
        *self.numbers.entry(at).or_insert_with_key(|at| {
            self.pointers.push(at.clone());
            self.pointers.len() - 1
        })
    }

    /// `read_only` are the members that other schemas for the same value declare as such.
    fn schema(&mut self, written: &'d Json, at: &str, read_only: &Names<'d>) -> Result<Value, SchemaError> {
        self.values += 1 + at.len() / BYTES_PER_VALUE + read_only.len() / 8;
        if self.values > VALUES_MAX {
            return Err(SchemaError::new(at, "the schemas of requests are too large; split the description"));
        }
        let members = match written {
            Json::Bool(flag) => return Ok(Value::Bool(*flag)),
            Json::Object(members) => members,
            _ => return Err(SchemaError::new(at, "a schema must be an object")),
        };
        let mut schema = Schema::new();
        if let Some(target) = members.get("$ref") {
            match target.as_str().and_then(pointer::of_reference) {
                Some(target) => schema.insert("$ref".into(), reference(self.number(target))["$ref"].take()),
                None => return Err(SchemaError::new(at, "`$ref` must be a pointer into the description")),
            };
        }
        // 3.0 ignores what is beside a reference.
        if self.dialect == Dialect::V3_1 || schema.is_empty() {
            let mut read_only = read_only.clone();
            self.find_read_only(written, 0, &mut read_only);
            for (keyword, value) in members.iter() {
                self.keyword(keyword, value, at, &read_only, &mut schema)?;
            }
            apply_exclusive_flags(written, &mut schema);
            self.apply_hierarchy(written, &mut schema);
            if schema.contains_key(INEXACT) && members.get("patternProperties").is_some() {
                schema.remove("additionalProperties");
            }
        }
        // 3.1 has no `nullable`, but authors still write it, and generators of clients obey it.
        let is_nullable = written["nullable"].is_true() || self.has_nullable_alternatives(written);
        Ok(if is_nullable { or_null(schema) } else { schema.into() })
    }

    /// Returns whether null matches several alternatives of `oneOf`, which authors do not mean to forbid it.
    fn has_nullable_alternatives(&self, written: &Json) -> bool {
        let is_nullable = |one: &&Json| {
            let target = one["$ref"].as_str().and_then(|to| self.document.target(to));
            target
                .into_iter()
                .chain([*one])
                .any(|one| one["nullable"].is_true() || one["type"].as_str() == Some("null"))
        };
        written["oneOf"].items().iter().filter(is_nullable).count() > 1
    }

    /// Returns whether a schema is for numbers or booleans. Pydantic writes that for the keys of a map, and reads them from text.
    fn describes_no_text(&mut self, written: &'d Json) -> bool {
        let target = self.document.resolve(written);
        let values = target["enum"].items();
        self.values += values.len();
        matches!(target["type"].as_str(), Some("integer" | "number" | "boolean"))
            || values.iter().any(|value| matches!(value, Json::Number(_) | Json::Bool(_)))
    }

    /// Applies the schema's own discriminator or that of a parent, and permits the members of related classes.
    fn apply_hierarchy(&mut self, written: &'d Json, schema: &mut Schema) {
        let own = written.get("discriminator");
        if let Some(found) = own.or_else(|| self.inheritance.common_discriminator(written["oneOf"].items())) {
            self.values += discriminator::apply(found, written, schema);
        }
        for name in self.inheritance.related_members(written) {
            self.values += 1 + name.len() / BYTES_PER_VALUE;
            if let Value::Object(members) = schema.entry("properties").or_insert_with(|| json!({})) {
                members.entry(name).or_insert(Value::Bool(true));
            }
        }
    }

    fn keyword(
        &mut self,
        keyword: &str,
        value: &'d Json,
        parent: &str,
        read_only: &Names<'d>,
        schema: &mut Schema,
    ) -> Result<(), SchemaError> {
        let at = || pointer::child(parent, keyword);
        let expected = |what: &str| SchemaError::new(&at(), format!("`{keyword}` must be {what}"));
        let translated = match (keyword, value) {
            // Earlier drafts write tuples like this.
            ("items", Json::Array(_)) => {
                return self.keyword("prefixItems", value, parent, read_only, schema);
            }
            // Swagger 2 has the first for parameters, and generators leave it in schemas.
            ("required" | "exclusiveMinimum" | "exclusiveMaximum", Json::Bool(_)) => return Ok(()),
            ("type", Json::String(name)) if &**name == "file" => return Ok(()),
            ("type", _) => types(value).ok_or_else(|| expected("the name of a JSON type"))?,
            ("required", _) => {
                let names = self.names_in(value).ok_or_else(|| expected("a list of names"))?;
                if !names.is_disjoint(read_only) {
                    schema.insert(LENIENT.into(), "".into());
                }
                names.difference(read_only).copied().collect()
            }
            ("dependentRequired", _) => {
                let lists = value.as_object().ok_or_else(|| expected("an object"))?;
                for (_, list) in lists.iter() {
                    self.names_in(list).ok_or_else(|| expected("an object with lists of names"))?;
                }
                self.values += size(value);
                value.to_value()
            }
            // Each error has a copy of the schema.
            ("not", Json::Object(_)) => reference(self.number(at())),
            ("pattern", Json::String(pattern)) => {
                let pattern = unescape_angles(pattern);
                if !self.patterns.admit(&pattern, false) {
                    self.leave_out(&at(), UNUSABLE_PATTERN, schema);
                    return Ok(());
                }
                Value::String(pattern)
            }
            ("$dynamicRef" | "$recursiveRef", _) => {
                self.leave_out(&at(), "dynamic references are not checked; use `$ref`", schema);
                return Ok(());
            }
            ("propertyNames", _) if self.describes_no_text(value) => {
                self.leave_out(
                    &at(),
                    "names are strings, so a schema for other values is not checked",
                    schema,
                );
                return Ok(());
            }
            ("format", Json::String(name)) if FORMATS.contains(&&**name) => {
                if self.formats == Formats::Lenient && LENIENT_CHECKS.iter().any(|(own, _)| *own == &**name) {
                    schema.insert(LENIENT.into(), "".into());
                }
                value.to_value()
            }
            ("const", _)
            | ("enum", Json::Array(_))
            | ("uniqueItems", Json::Bool(_))
            | ("minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum", Json::Number(_)) => {
                self.values += size(value);
                value.to_value()
            }
            ("multipleOf", _) if value.as_f64().is_some_and(|factor| factor > 0.0) => value.to_value(),
            ("multipleOf", _) => return Err(expected("a number above 0")),
            ("minimum" | "maximum" | "exclusiveMinimum" | "exclusiveMaximum", _) => {
                return Err(expected("a number"));
            }
            ("pattern", _) => return Err(expected("a string")),
            ("enum", _) => return Err(expected("a list")),
            ("uniqueItems", _) => return Err(expected("true or false")),
            _ if COUNTS.contains(&keyword) => {
                let count = value.as_f64().filter(|count| *count >= 0.0 && count.fract() == 0.0);
                count.map(|_| value.to_value()).ok_or_else(|| expected("a whole number from 0"))?
            }
            _ => match (nesting(keyword), value) {
                (None, _) | (Some(_), Json::Null) => return Ok(()),
                (Some(Nesting::List), Json::Array(list)) if list.is_empty() => return Ok(()),
                (Some(Nesting::List), Json::Array(list)) => self.list(keyword, list, &at(), read_only)?,
                (Some(Nesting::ByName), Json::Object(map)) => self.by_name(keyword, map, &at(), schema)?,
                (Some(Nesting::One), _) if matches!(keyword, "then" | "else") => {
                    self.schema(value, &at(), read_only)?
                }
                (Some(Nesting::One), _) => self.schema(value, &at(), &Names::new())?,
                (Some(Nesting::List), _) => return Err(expected("a list of schemas")),
                (Some(Nesting::ByName), _) => return Err(expected("an object of schemas")),
            },
        };
        schema.insert(keyword.to_owned(), translated);
        Ok(())
    }

    fn list(
        &mut self,
        keyword: &str,
        list: &'d [Json],
        at: &str,
        read_only: &Names<'d>,
    ) -> Result<Value, SchemaError> {
        let none = Names::new();
        let read_only = if keyword == "prefixItems" { &none } else { read_only };
        list.iter()
            .enumerate()
            .map(|(index, one)| self.schema(one, &format!("{at}/{index}"), read_only))
            .collect()
    }

    fn by_name(
        &mut self,
        keyword: &str,
        map: &'d Members,
        at: &str,
        schema: &mut Schema,
    ) -> Result<Value, SchemaError> {
        let mut translated = Schema::new();
        for (name, one) in map.iter() {
            let at = pointer::child(at, name);
            let is_pattern = keyword == "patternProperties";
            let name = if is_pattern { unescape_angles(name) } else { name.to_owned() };
            if is_pattern && !self.patterns.admit(&name, true) {
                self.leave_out(&at, UNUSABLE_PATTERN, schema);
                continue;
            }
            self.remember(&name);
            translated.insert(name, self.schema(one, &at, &Names::new())?);
        }
        Ok(translated.into())
    }

    fn names_in(&mut self, list: &'d Json) -> Option<Names<'d>> {
        self.values += size(list);
        let names = list.as_array()?.iter().map(Json::as_str).collect::<Option<Names<'d>>>()?;
        if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
            return None;
        }
        for name in &names {
            self.remember(name);
        }
        Some(names)
    }

    fn remember(&mut self, name: &str) {
        if !self.names.contains(name) {
            self.names.insert(name.into());
        }
    }

    fn leave_out(&mut self, at: &str, problem: &str, schema: &mut Schema) {
        schema.insert(INEXACT.into(), "".into());
        if self.unchecked.len() < UNCHECKED_MAX {
            self.unchecked.push(SchemaError::new(at, problem));
        }
    }

    /// Finds the members that a request need not have although they are required.
    fn find_read_only(&mut self, schema: &'d Json, depth: usize, found: &mut Names<'d>) {
        // A plain reference has no list of its own.
        if depth == 0
            && !["required", "allOf", "anyOf", "oneOf", "if"].iter().any(|key| schema.get(key).is_some())
        {
            return;
        }
        for (name, member) in schema["properties"].members() {
            if self.is_read_only(member, 0) {
                found.insert(name);
            }
        }
        for part in self.parts(schema, depth) {
            self.find_read_only(part, depth + 1, found);
        }
    }

    fn is_read_only(&mut self, schema: &'d Json, depth: usize) -> bool {
        self.values += 1;
        schema["readOnly"].is_true()
            || self.parts(schema, depth).into_iter().any(|part| self.is_read_only(part, depth + 1))
    }

    /// Returns the schemas that always apply together with `schema`.
    fn parts(&mut self, schema: &'d Json, depth: usize) -> Vec<&'d Json> {
        if depth == PARTS_DEPTH_MAX || self.values > VALUES_MAX {
            return Vec::new();
        }
        let target = schema["$ref"].as_str().and_then(|to| self.document.target(to));
        let parts: Vec<_> = target.into_iter().chain(schema["allOf"].items()).collect();
        self.values += parts.len();
        parts
    }
}

/// Replaces the flags of 3.0 by the limits of later drafts.
fn apply_exclusive_flags(written: &Json, schema: &mut Schema) {
    for (flag, limit) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
        if written[flag].is_true()
            && let Some(limit) = schema.remove(limit)
        {
            schema.insert(flag.into(), limit);
        }
    }
}

/// Authors mean `nullable` to permit null also beside `enum`, `allOf` and `$ref`.
fn or_null(mut schema: Schema) -> Value {
    if ["enum", "const", "$ref", "allOf", "anyOf", "oneOf", "not"].iter().any(|key| schema.contains_key(*key))
    {
        return json!({ "anyOf": [{ "type": "null" }, schema] });
    }
    if let Some(written) = schema.get_mut("type") {
        let mut names = written.as_array().cloned().unwrap_or_else(|| vec![written.clone()]);
        if !names.iter().any(|name| name == "null") {
            names.push("null".into());
        }
        *written = names.into();
    }
    schema.into()
}

fn types(written: &Json) -> Option<Value> {
    let list = written.as_array().unwrap_or(std::slice::from_ref(written));
    // YAML reads an unquoted `null` as the value.
    let names = list.iter().map(|name| if name.is_null() { Some("null") } else { name.as_str() });
    let names = names.collect::<Option<BTreeSet<_>>>()?;
    let first = *names.first()?;
    let is_known = names.iter().all(|name| TYPES.contains(name));
    is_known.then(|| if names.len() == 1 { first.into() } else { names.into_iter().collect() })
}

fn size(value: &Json) -> usize {
    1 + match value {
        Json::String(text) => text.len() / BYTES_PER_VALUE,
        Json::Array(items) => items.iter().map(size).sum(),
        Json::Object(members) => {
            members.iter().map(|(name, one)| name.len() / BYTES_PER_VALUE + size(one)).sum()
        }
        _ => 0,
    }
}

const TYPES: [&str; 7] = ["array", "boolean", "integer", "null", "number", "object", "string"];
/// Other formats only describe a value.
const FORMATS: [&str; 11] =
    ["date", "date-time", "duration", "email", "int32", "int64", "ipv4", "ipv6", "time", "uri", "uuid"];
const COUNTS: [&str; 8] = [
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
    "minProperties",
    "maxProperties",
    "minContains",
    "maxContains",
];
const UNUSABLE_PATTERN: &str =
    "this pattern is not checked, because it is invalid, too large, or needs backtracking";
const VALUES_MAX: usize = 2_000_000;
/// Text of this length counts like another value.
const BYTES_PER_VALUE: usize = 128;
const NAME_BYTES_MAX: usize = 1 << 10;
const PARTS_DEPTH_MAX: usize = 8;
const UNCHECKED_MAX: usize = 100;
