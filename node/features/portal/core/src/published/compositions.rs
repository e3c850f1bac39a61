//! Finds the internal properties that are optional in one part of an `allOf`, and required by another.

use std::collections::BTreeSet;

use graticule_node_base::StepLimit;
use graticule_node_openapi::{Document, Json, VALUES_MAX};

use super::components::address;
use super::strings;

pub(super) struct Compositions<'d> {
    document: &'d Document,
    /// Many schemas may extend one long chain. Once these are used up, nothing more is found.
    steps: StepLimit,
}

impl<'d> Compositions<'d> {
    pub(super) fn new(document: &'d Document) -> Self {
        Self { document, steps: StepLimit::new(VALUES_MAX as u64) }
    }

    /// Returns the properties that `schema` needs and its parts hide.
    pub(super) fn missing_properties(&self, schema: &'d Json) -> Option<Vec<(&'d str, &'d Json)>> {
        let mut pending = vec![schema];
        let mut seen = BTreeSet::new();
        let mut required: BTreeSet<&str> = BTreeSet::new();
        let mut hidden: Vec<(&str, &Json)> = Vec::new();
        while let Some(part) = pending.pop() {
            if !seen.insert(address(part)) {
                continue;
            }
            let (parts, properties) = (part["allOf"].items(), &part["properties"]);
            let reference = part["$ref"].as_str();
            self.steps.spend(1 + parts.len() + reference.map_or(0, str::len))?;
            self.steps.spend(part["required"].items().len() + properties.members().count())?;
            let own: BTreeSet<&str> = strings(&part["required"]).collect();
            hidden.extend(
                properties.members().filter(|(name, value)| value.is_internal() && !own.contains(*name)),
            );
            required.extend(own);
            pending.extend(parts);
            pending.extend(reference.and_then(|reference| self.document.target(reference)));
        }
        hidden.retain(|(name, _)| required.contains(name));
        Some(hidden)
    }
}
