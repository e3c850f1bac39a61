//! The changes between two descriptions that break existing clients.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::description::Description;
use crate::invalid::Fault;
use crate::operation::{Location, Operation};
use crate::template::{Segment, Template};

mod members;

use members::Comparison;

/// A change to one operation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BreakingChange {
    /// The template as the old description writes it.
    pub path: String,
    pub method: &'static str,
    pub breakage: Breakage,
}

/// What breaks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Breakage {
    Removed,
    RequiredParameter {
        location: Location,
        name: String,
    },
    RequiredBody,
    /// A member of the body, as a JSON pointer in which `*` stands for every item.
    RequiredMember(String),
    /// The schemas exceed the limit of a comparison, so it is unknown whether they require more.
    Uncompared,
}

/// Returns the removed operations and newly required inputs on a route with the path prefix `prefix`, sorted.
pub fn breaking_changes(old: &Description, new: &Description, prefix: &str) -> Vec<BreakingChange> {
    if old == new {
        return Vec::new();
    }
    let (old_base, new_base) = (old.base_path(prefix), new.base_path(prefix));
    let mut by_shape = BTreeMap::new();
    let mut by_path = BTreeMap::new();
    for operation in new.operations() {
        by_shape.entry((operation.method, shape(new_base, operation))).or_insert(operation);
        by_path.insert((operation.method, format!("{new_base}{}", operation.path)), operation);
    }
    let (old_document, new_document) = (old.document(), new.document());
    let mut comparison = Comparison::new(&old_document, &new_document);
    let mut changes = BTreeSet::new();
    for before in old.operations() {
        let after = by_path
            .get(&(before.method, format!("{old_base}{}", before.path)))
            .or_else(|| by_shape.get(&(before.method, shape(old_base, before))));
        let breakages =
            after.map_or_else(|| vec![Breakage::Removed], |after| new_inputs(before, after, &mut comparison));
        let change = |breakage| BreakingChange { path: before.path.clone(), method: before.method, breakage };
        let listed = if changes.len() < DETAILED_CHANGES_MAX { BREAKAGES_PER_OPERATION_MAX } else { 1 };
        changes.extend(breakages.into_iter().take(listed).map(change));
    }
    changes.into_iter().collect()
}

/// Returns what decides which requests an operation gets. The names of its variables do not.
fn shape(base: &str, operation: &Operation) -> Option<Vec<Segment>> {
    Template::parse(&format!("{base}{}", operation.path)).ok().map(|template| template.segments)
}

fn new_inputs(before: &Operation, after: &Operation, comparison: &mut Comparison<'_>) -> Vec<Breakage> {
    let mut breakages: Vec<_> = required_parameters(after)
        .difference(&required_parameters(before))
        .map(|(location, name)| Breakage::RequiredParameter {
            location: *location,
            name: Fault::excerpt(name),
        })
        .collect();
    let Some(new_body) = &after.body else { return breakages };
    if new_body.required && !before.body.as_ref().is_some_and(|body| body.required) {
        breakages.push(Breakage::RequiredBody);
    }
    let old_forms = before.body.iter().flat_map(|body| &body.content);
    let old_schemas: BTreeMap<_, _> =
        old_forms.map(|form| (&form.media_type, form.schema.as_deref())).collect();
    for form in &new_body.content {
        if let (Some(old_schema), Some(new_schema)) = (old_schemas.get(&form.media_type), &form.schema) {
            match comparison.newly_required(*old_schema, new_schema) {
                Some(members) => breakages.extend(members.into_iter().map(Breakage::RequiredMember)),
                None => breakages.push(Breakage::Uncompared),
            }
        }
    }
    breakages
}

fn required_parameters(operation: &Operation) -> BTreeSet<(Location, &str)> {
    let required = operation
        .parameters
        .iter()
        .filter(|parameter| parameter.required && parameter.location != Location::Path);
    required.map(|parameter| (parameter.location, parameter.name.as_str())).collect()
}

impl fmt::Display for BreakingChange {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {} ", self.method, Fault::excerpt(&self.path))?;
        match &self.breakage {
            Breakage::Removed => write!(formatter, "is removed"),
            Breakage::RequiredParameter { location, name } => {
                write!(formatter, "requires the {location} parameter `{name}`")
            }
            Breakage::RequiredBody => write!(formatter, "requires a body"),
            Breakage::RequiredMember(pointer) => write!(formatter, "requires `{pointer}` in the body"),
            Breakage::Uncompared => {
                write!(formatter, "may require more in the body, which is too complex to compare")
            }
        }
    }
}

const BREAKAGES_PER_OPERATION_MAX: usize = 64;
/// Beyond this many changes, each operation gets only its first. One shared schema can cause a million.
const DETAILED_CHANGES_MAX: usize = 10_000;
