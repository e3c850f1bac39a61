//! Divides the definitions into batches, which are compiled one after the other.
//!
//! The library reads schemas in a form that takes several times the memory of its result. A batch contains all that its
//! schemas refer to, so a shared definition is compiled once for each batch that uses it.

use std::collections::BTreeSet;

use graticule_node_openapi::Json;

use super::keywords::{definition_of, descendants};

/// The numbers of definitions that are compiled together.
#[derive(Default)]
pub(super) struct Batch {
    /// Those that parameters and bodies are checked against.
    pub(super) entries: Vec<usize>,
    /// These, and all that they refer to.
    pub(super) definitions: BTreeSet<usize>,
    values: usize,
}

struct Definition {
    values: usize,
    targets: Vec<usize>,
}

/// Returns small batches that repeat at most a quarter of all values.
pub(super) fn divide(definitions: &[Json], entries: &BTreeSet<usize>) -> Vec<Batch> {
    let outline = |schema: &Json| Definition {
        values: schema.count(),
        targets: descendants(schema).filter_map(definition_of).collect(),
    };
    let definitions: Vec<_> = definitions.iter().map(outline).collect();
    let mut whole = Batch::default();
    for entry in entries {
        whole.add(*entry, &definitions);
    }
    let mut batch_values = BATCH_VALUES_MIN;
    while batch_values < whole.values {
        if let Some(batches) = fill(&definitions, entries, batch_values, whole.values + whole.values / 4) {
            return batches;
        }
        batch_values *= 2;
    }
    vec![whole]
}

/// Ends each batch once it has `batch_values`. Returns `None` if all together have more than `values_left`.
fn fill(
    definitions: &[Definition],
    entries: &BTreeSet<usize>,
    batch_values: usize,
    mut values_left: usize,
) -> Option<Vec<Batch>> {
    let mut batches = Vec::new();
    let mut batch = Batch::default();
    for entry in entries {
        batch.add(*entry, definitions);
        if batch.values >= batch_values || entries.last() == Some(entry) {
            values_left = values_left.checked_sub(batch.values)?;
            batches.push(std::mem::take(&mut batch));
        }
    }
    Some(batches)
}

impl Batch {
    fn add(&mut self, entry: usize, definitions: &[Definition]) {
        self.entries.push(entry);
        let mut pending = vec![entry];
        while let Some(number) = pending.pop() {
            if self.definitions.insert(number) {
                self.values += definitions[number].values;
                pending.extend(&definitions[number].targets);
            }
        }
    }
}

/// Compiling this many values takes about 10 MiB.
const BATCH_VALUES_MIN: usize = 20_000;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn small_shared_definition_is_repeated_and_large_one_is_not() {
        let batches = |shared_values: usize| {
            let own = Json::from(
                json!({ "items": { "$ref": "#/$defs/0" }, "enum": vec![0; BATCH_VALUES_MIN / 2] }),
            );
            let mut definitions = vec![own; 4];
            definitions[0] = json!({ "enum": vec![0; shared_values] }).into();
            let batches = divide(&definitions, &[1, 2, 3].into());
            batches.into_iter().map(|batch| batch.definitions).collect::<Vec<_>>()
        };
        assert_eq!(batches(10), [BTreeSet::from([0, 1, 2]), BTreeSet::from([0, 3])]);
        assert_eq!(batches(BATCH_VALUES_MIN), [BTreeSet::from([0, 1, 2, 3])]);
    }
}
