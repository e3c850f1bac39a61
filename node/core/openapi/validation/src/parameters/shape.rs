//! The types that a parameter's schema expects, by which its strings become numbers and booleans.

use std::collections::BTreeMap;

use graticule_node_openapi::Json;
use jsonschema::{JsonType, JsonTypeSet};
use serde_json::{Number, Value};

use crate::formats::Formats;
use crate::schemas::definition_of;

/// The types that any part of a schema names. A shape without types stands for any scalar.
#[derive(Debug)]
pub(crate) struct Shape {
    types: JsonTypeSet,
    members: BTreeMap<String, Shape>,
    /// For items, and for members that are not named.
    others: Option<Box<Shape>>,
}

/// The most arrays and objects around a value whose type is known.
pub(super) const DEPTH_MAX: usize = 5;

impl Default for Shape {
    fn default() -> Self {
        Self { types: JsonTypeSet::empty(), members: BTreeMap::new(), others: None }
    }
}

impl Shape {
    /// Reads the shape of a translated schema. Each part of that takes one of `steps`.
    pub(crate) fn of(schema: &Json, definitions: &[Json], steps: &mut usize) -> Self {
        let mut shape = Self::default();
        // Breadth first, so that a recursive member does not take the steps of its neighbours.
        let mut pending = std::collections::VecDeque::from([(Vec::<Option<&str>>::new(), schema)]);
        let mut own_steps = STEPS_PER_SHAPE_MAX.min(*steps);
        while let Some((path, schema)) = pending.pop_front() {
            let target = path.iter().fold(&mut shape, |shape, name| match name {
                Some(name) => shape.members.entry((*name).to_owned()).or_default(),
                None => shape.others.get_or_insert_default(),
            });
            target.add_types(schema);
            let list = |keyword| schema[keyword].items();
            let map = |keyword| schema[keyword].members();
            let parts = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(list);
            let parts = parts.chain(definition_of(schema).map(|number| &definitions[number]));
            let others =
                ["items", "additionalProperties"].into_iter().filter_map(|keyword| schema.get(keyword));
            let others =
                others.chain(list("prefixItems")).chain(map("patternProperties").map(|(_, one)| one));
            let others = others.filter(|one| one.as_object().is_some()).map(|one| (None, one));
            let children = map("properties").map(|(name, one)| (Some(name), one)).chain(others);
            let before = pending.len();
            for part in parts.take(own_steps) {
                pending.push_front((path.clone(), part));
            }
            if path.len() < DEPTH_MAX {
                let children = children.take(own_steps - (pending.len() - before));
                pending.extend(children.map(|(name, one)| ([&path[..], &[name]].concat(), one)));
            }
            own_steps -= pending.len() - before;
            *steps -= pending.len() - before;
        }
        shape
    }

    fn add_types(&mut self, schema: &Json) {
        let written = schema.get("type").map(|one| one.as_array().unwrap_or(std::slice::from_ref(one)));
        let named = written.into_iter().flatten().filter_map(|name| name.as_str()?.parse::<JsonType>().ok());
        let values = schema["enum"].items().iter().take(VALUES_MAX);
        let of_values = values.chain(schema.get("const")).map(|value| match value {
            Json::Null => JsonType::Null,
            Json::Bool(_) => JsonType::Boolean,
            Json::Number(number) if number.is_f64() => JsonType::Number,
            Json::Number(_) => JsonType::Integer,
            Json::String(_) => JsonType::String,
            Json::Array(_) => JsonType::Array,
            Json::Object(_) => JsonType::Object,
        });
        let implied = [("items", JsonType::Array), ("properties", JsonType::Object)].into_iter();
        let implied = implied.filter(|(keyword, _)| written.is_none() && schema.get(keyword).is_some());
        for one in named.chain(of_values).chain(implied.map(|(_, one)| one)) {
            self.types = self.types | one;
        }
    }

    pub(crate) fn is_array(&self) -> bool {
        self.types.contains(JsonType::Array)
    }

    pub(crate) fn is_object(&self) -> bool {
        self.types.contains(JsonType::Object)
    }

    /// Returns whether the schema names a type that is written as one string, other than null.
    pub(crate) fn is_scalar(&self) -> bool {
        let scalars = [JsonType::String, JsonType::Integer, JsonType::Number, JsonType::Boolean];
        scalars.into_iter().any(|one| self.types.contains(one))
    }

    /// Returns whether the client chooses the names of the members.
    pub(crate) fn is_map(&self) -> bool {
        self.members.is_empty() || self.others.is_some()
    }

    pub(crate) fn has_member(&self, name: &str) -> bool {
        self.members.contains_key(name)
    }

    /// Converts the strings in `value` that are written like a type that is expected there. With `keeps_strings`,
    /// they stay wherever a string is possible.
    pub(crate) fn coerce(&self, value: &Value, keeps_strings: bool, formats: Formats) -> Value {
        let any = Self::default();
        let others = self.others.as_deref().unwrap_or(&any);
        let item = |item| others.coerce(item, keeps_strings, formats);
        match value {
            Value::String(_) if self.is_array() && !self.is_scalar() => vec![item(value)].into(),
            Value::String(_) if keeps_strings && self.allows(JsonType::String) => value.clone(),
            Value::String(text) => self.scalar(text, formats).unwrap_or_else(|| value.clone()),
            Value::Array(items) => items.iter().map(item).collect(),
            // As in `a[0]=x&a[1]=y`.
            Value::Object(members) if self.is_array() && members.keys().all(|name| is_digits(name)) => {
                let mut members: Vec<_> = members.iter().collect();
                members.sort_by_key(|(name, _)| (name.len(), *name));
                members.into_iter().map(|(_, one)| item(one)).collect()
            }
            Value::Object(members) => {
                let shape = |name: &str| self.members.get(name).unwrap_or(others);
                members
                    .iter()
                    .map(|(name, one)| (name.clone(), shape(name).coerce(one, keeps_strings, formats)))
                    .collect()
            }
            _ => value.clone(),
        }
    }

    fn allows(&self, one: JsonType) -> bool {
        self.types.contains(one) || self.types == JsonTypeSet::empty()
    }

    fn scalar(&self, text: &str, formats: Formats) -> Option<Value> {
        let is_whole = is_digits(text.strip_prefix('-').unwrap_or(text));
        if self.allows(JsonType::Number) || is_whole && self.allows(JsonType::Integer) {
            let whole = text.parse().ok().and_then(Number::from_i128);
            let number = whole.or_else(|| Number::from_f64(text.parse().ok()?));
            if let Some(number) = number {
                return Some(number.into());
            }
        }
        let is = |word: &str| text.eq_ignore_ascii_case(word);
        if self.allows(JsonType::Boolean) && (is("true") || is("false")) {
            return Some(is("true").into());
        }
        // PHP's clients write booleans as digits.
        if matches!(text, "0" | "1") && formats == Formats::Lenient && self.allows(JsonType::Boolean) {
            return Some((text == "1").into());
        }
        (self.types.contains(JsonType::Null) && matches!(text, "" | "null")).then_some(Value::Null)
    }
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

const STEPS_PER_SHAPE_MAX: usize = 2_000;
/// The values of an `enum` whose types are read.
const VALUES_MAX: usize = 100;
