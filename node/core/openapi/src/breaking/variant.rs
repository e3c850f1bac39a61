//! Flattens `$ref`, `allOf`, `anyOf` and `oneOf` into variants, so that the way a schema is written does not matter.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use graticule_node_base::StepLimit;

use super::references::{follow, resolve};
use crate::document::{Document, reference};
use crate::tree::Json;

/// What applies to a value once one alternative of each choice is taken.
#[derive(Default)]
pub(super) struct Variant<'d> {
    /// The name of the schema that the last alternative refers to.
    pub(super) name: Option<&'d str>,
    pub(super) schemas: Vec<&'d Json>,
    /// `number` comes with `integer`.
    pub(super) types: Vec<&'static str>,
    /// The texts and types of the values that `enum` and `const` permit.
    pub(super) values: Option<BTreeMap<String, &'static str>>,
    /// The keywords that are only compared by their text.
    pub(super) rules: BTreeSet<(&'static str, String)>,
    pub(super) required: BTreeSet<&'d str>,
    pub(super) members: BTreeMap<&'d str, Vec<&'d Json>>,
    /// The members that have only one value, by which alternatives can be told apart.
    pub(super) tags: BTreeMap<&'d str, &'d str>,
    /// The steps that reading it has taken, and that each comparison takes.
    pub(super) size: usize,
}

/// A variant whose schemas are still being collected.
#[derive(Clone, Default)]
struct Draft<'d> {
    name: Option<&'d str>,
    schemas: Vec<&'d Json>,
    unread: Vec<&'d Json>,
    choices: Vec<&'d [Json]>,
}

impl<'d> Variant<'d> {
    /// Returns the variants of a value to which all `schemas` apply, or `None` beyond a limit. Members that have the
    /// flag `hidden`, such as `readOnly`, are left out.
    pub(super) fn all(
        document: &'d Document,
        schemas: &[&'d Json],
        hidden: &str,
        steps: &StepLimit,
    ) -> Option<Vec<Self>> {
        let name = schemas.first().and_then(|schema| name_of(schema));
        let mut drafts = vec![Draft { name, unread: schemas.to_vec(), ..Draft::default() }];
        let mut variants = Vec::new();
        let before = steps.left();
        while let Some(mut draft) = drafts.pop() {
            if before - steps.left() > SIZE_MAX {
                return None;
            }
            draft.read(document, steps)?;
            let Some(choice) = draft.choices.pop() else {
                variants.push(Self::of(document, draft, hidden, steps)?);
                continue;
            };
            if variants.len() + drafts.len() + choice.len() > VARIANTS_MAX {
                return None;
            }
            steps.spend(choice.len() * draft.schemas.len())?;
            let targets =
                choice.iter().map(|one| resolve(document, one, steps)).collect::<Option<Vec<_>>>()?;
            // A child has made the choice of a parent that lists its children.
            if targets.into_iter().any(|target| draft.has(target)) {
                drafts.push(draft);
            } else {
                drafts.extend(choice.iter().rev().map(|one| Draft {
                    name: name_of(one),
                    unread: vec![one],
                    ..draft.clone()
                }));
            }
        }
        Some(variants)
    }

    /// Returns the values that its schemas have for a keyword.
    pub(super) fn keyword(&self, name: &'static str) -> impl Iterator<Item = &'d Json> {
        self.schemas.iter().filter_map(move |schema| schema.get(name))
    }

    pub(super) fn is_compound(&self) -> bool {
        self.types.contains(&"array") || self.types.contains(&"object")
    }

    pub(super) fn is_closed(&self) -> bool {
        let mut others = self.keyword("additionalProperties").chain(self.keyword("unevaluatedProperties"));
        others.any(|schema| schema.as_bool() == Some(false))
    }

    fn of(document: &'d Document, draft: Draft<'d>, hidden: &str, steps: &StepLimit) -> Option<Self> {
        let before = steps.left();
        let mut variant = Self { name: draft.name, types: TYPES.to_vec(), ..Self::default() };
        let mut hidden_names = Vec::new();
        for schema in draft.schemas {
            variant.add(schema, steps)?;
            for (name, member) in schema["properties"].members() {
                steps.read(name)?;
                let target = follow(document, member, steps, |one| one[hidden].is_true())?;
                if target[hidden].is_true() {
                    hidden_names.push(name);
                }
                if let (Json::String(tag), _) | (_, [Json::String(tag)]) =
                    (&target["const"], target["enum"].items())
                {
                    steps.read(tag)?;
                    variant.tags.insert(name, tag);
                }
                variant.members.entry(name).or_default().push(member);
            }
        }
        for name in hidden_names {
            variant.members.remove(name);
            variant.required.remove(name);
        }
        variant.infer_types();
        variant.size = (before - steps.left()) as usize;
        Some(variant)
    }

    fn add(&mut self, schema: &'d Json, steps: &StepLimit) -> Option<()> {
        self.schemas.push(schema);
        for keyword in ["pattern", "format"] {
            steps.read(schema[keyword].as_str().unwrap_or_default())?;
        }
        for keyword in RULES {
            if let Some(rule) = schema.get(keyword)
                && rule.as_bool().is_none()
            {
                let text = rule.to_string();
                steps.spend(1 + text.len() / 8)?;
                self.rules.insert((keyword, text));
            }
        }
        if schema.as_bool() == Some(false) {
            self.types.clear();
        }
        if let Some(written) = schema.get("type") {
            let names = written.as_array().unwrap_or(std::slice::from_ref(written));
            // YAML reads an unquoted `null` as the value.
            let has =
                |name: &str| names.iter().take(TYPES.len()).any(|one| one.as_str().unwrap_or("null") == name);
            self.types.retain(|name| has(name) || *name == "integer" && has("number"));
        }
        if let Some(list) = schema.get("const").map(std::slice::from_ref).or(schema["enum"].as_array()) {
            let mut values = BTreeMap::new();
            for value in list {
                let text = value.to_string();
                steps.spend(1 + text.len() / 8)?;
                let text = text.strip_suffix(".0").unwrap_or(&text);
                if self.values.as_ref().is_none_or(|known| known.contains_key(text)) {
                    values.insert(text.to_owned(), type_of(value));
                }
            }
            self.values = Some(values);
        }
        for name in schema["required"].items() {
            steps.read(name.as_str().unwrap_or_default())?;
            self.required.extend(name.as_str());
        }
        Some(())
    }

    fn infer_types(&mut self) {
        if let Some(values) = &self.values {
            self.types.retain(|name| values.values().any(|own| own == name));
        } else if self.types == TYPES && self.keyword("properties").next().is_some() {
            self.types = vec!["object"];
        } else if self.types == TYPES && self.keyword("items").next().is_some() {
            self.types = vec!["array"];
        }
        if self.keyword("nullable").any(Json::is_true) && !self.types.contains(&"null") {
            self.types.push("null");
        }
    }
}

impl<'d> Draft<'d> {
    fn read(&mut self, document: &'d Document, steps: &StepLimit) -> Option<()> {
        while let Some(schema) = self.unread.pop() {
            steps.read(reference(schema).unwrap_or_default())?;
            if self.has(schema) {
                continue;
            }
            let parts = schema["allOf"].items();
            if self.schemas.len() + parts.len() > SCHEMAS_MAX {
                return None;
            }
            self.schemas.push(schema);
            self.unread.extend(reference(schema).and_then(|text| document.target(text)));
            self.unread.extend(parts);
            let choices = [schema["anyOf"].items(), schema["oneOf"].items()];
            self.choices.extend(choices.into_iter().filter(|choice| !choice.is_empty()));
        }
        Some(())
    }

    fn has(&self, schema: &Json) -> bool {
        self.schemas.iter().any(|own| ptr::eq(*own, schema))
    }
}

fn name_of(schema: &Json) -> Option<&str> {
    let text = reference(schema)?;
    if text.len() > NAMED_REFERENCE_BYTES_MAX { None } else { text.rsplit('/').next() }
}

fn type_of(value: &Json) -> &'static str {
    match value {
        Json::Null => "null",
        Json::Bool(_) => "boolean",
        Json::Number(number) if number.as_f64().is_some_and(|number| number.fract() == 0.0) => "integer",
        Json::Number(_) => "number",
        Json::String(_) => "string",
        Json::Array(_) => "array",
        Json::Object(_) => "object",
    }
}

const TYPES: [&str; 7] = ["array", "boolean", "integer", "number", "object", "string", "null"];
const RULES: [&str; 16] = [
    "contains",
    "contentEncoding",
    "contentMediaType",
    "contentSchema",
    "dependentRequired",
    "dependentSchemas",
    "else",
    "if",
    "maxContains",
    "minContains",
    "not",
    "patternProperties",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
const NAMED_REFERENCE_BYTES_MAX: usize = 256;
const VARIANTS_MAX: usize = 1_000;
/// The most schemas of one variant.
const SCHEMAS_MAX: usize = 256;
/// The most steps for all variants of one value, which are in memory together.
const SIZE_MAX: u64 = 200_000;
