//! What schemas inherit through `allOf` from a parent that has a `discriminator`.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use graticule_node_base::StepLimit;
use graticule_node_openapi::{Document, Json};

pub(super) struct Inheritance<'d> {
    document: &'d Document,
    /// The members of the parents and children of each schema that forbids other members, by its address.
    related_members: BTreeMap<usize, BTreeSet<&'d str>>,
    /// Once these are used up, nothing more is inherited.
    steps: StepLimit,
}

impl<'d> Inheritance<'d> {
    pub(super) fn new(document: &'d Document) -> Self {
        let steps = StepLimit::new(STEPS_MAX);
        let mut inheritance = Self { document, related_members: BTreeMap::new(), steps };
        for (_, schema) in document.root()["components"]["schemas"].members() {
            if schema.get("allOf").is_some() {
                inheritance.add_child(schema);
            }
        }
        inheritance
    }

    /// Returns the members that `schema` permits despite `additionalProperties: false`. Generators write that for each
    /// class of a hierarchy, which no object of a subclass could satisfy.
    pub(super) fn related_members(&self, schema: &Json) -> impl Iterator<Item = &'d str> {
        self.related_members.get(&ptr::from_ref(schema).addr()).into_iter().flatten().copied()
    }

    /// Returns the nearest discriminator that all references among `alternatives` have or inherit.
    pub(super) fn common_discriminator(&self, alternatives: &'d [Json]) -> Option<&'d Json> {
        let mut references = alternatives.iter().filter(|one| one.get("$ref").is_some());
        let mut parents = self.lineage(references.next()?);
        parents.retain(|parent| parent.get("discriminator").is_some());
        while !parents.is_empty()
            && let Some(other) = references.next()
        {
            let lineage = self.lineage(other);
            parents.retain(|parent| lineage.iter().any(|one| ptr::eq(*one, *parent)));
        }
        parents.first()?.get("discriminator")
    }

    fn add_child(&mut self, child: &'d Json) {
        let lineage = self.lineage(child);
        let tags: Vec<_> =
            lineage.iter().filter_map(|one| one["discriminator"]["propertyName"].as_str()).collect();
        if tags.is_empty() {
            return;
        }
        for closed in lineage.iter().filter(|one| one["additionalProperties"].as_bool() == Some(false)) {
            let members = lineage.iter().flat_map(|one| one["properties"].members()).map(|(name, _)| name);
            for name in members.chain(tags.iter().copied()) {
                if self.steps.read(name).is_none() {
                    return;
                }
                self.related_members.entry(ptr::from_ref(*closed).addr()).or_default().insert(name);
            }
        }
    }

    /// Returns `schema` and all that always apply with it, the nearest first.
    fn lineage(&self, schema: &'d Json) -> Vec<&'d Json> {
        let mut lineage = vec![schema];
        let mut next = 0;
        while let Some(schema) = lineage.get(next).copied()
            && self.steps.read(schema["$ref"].as_str().unwrap_or_default()).is_some()
        {
            let target = schema["$ref"].as_str().and_then(|to| self.document.target(to));
            lineage
                .extend(target.into_iter().chain(schema["allOf"].items()).take(LINEAGE_MAX - lineage.len()));
            next += 1;
        }
        lineage
    }
}

const LINEAGE_MAX: usize = 64;
const STEPS_MAX: u64 = 1_000_000;
