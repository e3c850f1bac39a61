//! The members of a body that a new schema requires, and the old one did not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::document::{Document, reference};
use crate::invalid::Fault;
use crate::pointer;
use crate::tree::Json;

/// Compares schemas of two descriptions, with one budget for all of them.
pub(super) struct Comparison<'d> {
    old: &'d Document,
    new: &'d Document,
    budget: Budget,
}

/// What all schemas that apply to one value say about its members.
#[derive(Default)]
struct Outline<'d> {
    required: BTreeSet<&'d str>,
    properties: BTreeMap<&'d str, Vec<&'d Json>>,
    items: Vec<&'d Json>,
}

/// The remaining steps. A step is a schema, a member, or 64 bytes of a name.
struct Budget(usize);

impl<'d> Comparison<'d> {
    pub(super) fn new(old: &'d Document, new: &'d Document) -> Self {
        Self { old, new, budget: Budget(STEPS_MAX) }
    }

    /// Returns the pointers of the members, or `None` if the budget is used up. The arguments are pointers of schemas.
    ///
    /// What a new optional member requires within itself breaks nobody, because no client sends that member.
    pub(super) fn newly_required(&mut self, old: Option<&str>, new: &str) -> Option<Vec<String>> {
        let old: Vec<_> = old.and_then(|pointer| self.old.get(pointer)).into_iter().collect();
        let mut pending = VecDeque::from([(String::new(), old, vec![self.new.get(new)?])]);
        let mut compared = BTreeSet::new();
        let mut members = Vec::new();
        while let Some((at, old, new)) = pending.pop_front() {
            if !compared.insert((addresses(self.old, &old), addresses(self.new, &new))) {
                continue;
            }
            let mut old = Outline::of(self.old, old, &mut self.budget, 0)?;
            let new = Outline::of(self.new, new, &mut self.budget, 0)?;
            for name in &new.required {
                let was_required = old.required.contains(name) && !old.is_read_only(self.old, name);
                if !was_required && !new.is_read_only(self.new, name) {
                    members.push(Fault::excerpt(&pointer::child(&at, name)));
                }
            }
            for (name, schemas) in new.properties {
                if let Some(before) = old.properties.remove(name)
                    && !is_read_only(self.new, &schemas)
                {
                    pending.push_back((Fault::excerpt(&pointer::child(&at, name)), before, schemas));
                }
            }
            if !new.items.is_empty() && !old.items.is_empty() {
                pending.push_back((Fault::excerpt(&pointer::child(&at, "*")), old.items, new.items));
            }
        }
        Some(members)
    }
}

impl<'d> Outline<'d> {
    fn of(
        document: &'d Document,
        mut schemas: Vec<&'d Json>,
        budget: &mut Budget,
        depth: usize,
    ) -> Option<Self> {
        let mut outline = Self::default();
        let mut seen = BTreeSet::new();
        while let Some(schema) = schemas.pop() {
            budget.spend(reference(schema).unwrap_or_default())?;
            if !seen.insert(std::ptr::from_ref(schema).addr()) {
                continue;
            }
            schemas.extend(reference(schema).and_then(|text| document.target(text)));
            schemas.extend(schema["allOf"].items());
            for name in schema["required"].items() {
                budget.spend(name.as_str().unwrap_or_default())?;
                outline.required.extend(name.as_str());
            }
            for (name, property) in schema["properties"].members() {
                budget.spend(name)?;
                outline.properties.entry(name).or_default().push(property);
            }
            outline.items.extend(schema.get("items"));
            if depth < CHOICE_DEPTH_MAX {
                for keyword in ["anyOf", "oneOf"] {
                    outline.add_choice(document, schema[keyword].items(), budget, depth)?;
                }
            }
        }
        Some(outline)
    }

    /// Adds what every branch other than `null` requires. The members of a single such branch are followed.
    fn add_choice(
        &mut self,
        document: &'d Document,
        branches: &'d [Json],
        budget: &mut Budget,
        depth: usize,
    ) -> Option<()> {
        let mut common: Option<Self> = None;
        for branch in branches {
            budget.spend("")?;
            if branch["type"].as_str() == Some("null") {
                continue;
            }
            let branch = Self::of(document, vec![branch], budget, depth + 1)?;
            common = Some(match common {
                Some(common) => Self { required: &common.required & &branch.required, ..Self::default() },
                None => branch,
            });
        }
        let common = common.unwrap_or_default();
        self.required.extend(common.required);
        self.items.extend(common.items);
        for (name, schemas) in common.properties {
            self.properties.entry(name).or_default().extend(schemas);
        }
        Some(())
    }

    fn is_read_only(&self, document: &Document, name: &str) -> bool {
        self.properties.get(name).is_some_and(|schemas| is_read_only(document, schemas))
    }
}

impl Budget {
    fn spend(&mut self, name: &str) -> Option<()> {
        self.0 = self.0.saturating_sub(1 + name.len() / 64);
        (self.0 > 0).then_some(())
    }
}

/// Returns whether only responses have a member with these schemas.
fn is_read_only(document: &Document, schemas: &[&Json]) -> bool {
    schemas.iter().flat_map(|schema| document.chain(schema)).any(|schema| schema["readOnly"].is_true())
}

/// Returns what identifies schemas. One that is only a reference is its target, so a recursive one is compared once.
fn addresses(document: &Document, schemas: &[&Json]) -> Vec<usize> {
    let address = |schema: &&Json| {
        let is_bare = schema.as_object().is_some_and(|members| members.keys().len() == 1);
        let target = if is_bare { reference(schema).and_then(|text| document.target(text)) } else { None };
        std::ptr::from_ref(target.unwrap_or(schema)).addr()
    };
    schemas.iter().map(address).collect()
}

const STEPS_MAX: usize = 2_000_000;
/// How deeply choices within choices are followed.
const CHOICE_DEPTH_MAX: usize = 3;
