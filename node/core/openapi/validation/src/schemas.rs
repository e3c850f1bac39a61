//! Collects the schemas that requests need, and compiles them.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_openapi::{Dialect, Document, Json};
use serde_json::{Value, json};

use crate::effort::Prices;
use crate::formats::{Formats, LENIENT_CHECKS};
use crate::tree::Metered;

mod batches;
mod discriminator;
mod error;
mod expansion;
mod inheritance;
mod keywords;
mod patterns;
mod relaxation;
mod translation;

pub use error::SchemaError;
pub(crate) use keywords::definition_of;
use patterns::Patterns;
use translation::Translation;

/// The schemas of one description before they are compiled.
pub(crate) struct Schemas<'d> {
    translation: Translation<'d>,
    /// The definition that stands for the schema at a pointer.
    by_pointer: BTreeMap<String, usize>,
    /// The same by translated text, because most parameters are alike.
    by_text: BTreeMap<String, usize>,
}

/// Validates an object whose member is named after the number of a definition.
pub(crate) type Compiled = jsonschema::Validator<Metered>;

/// The translated schemas by their numbers.
pub(crate) struct Definitions {
    schemas: Vec<Json>,
    /// Where each is written.
    pointers: Vec<String>,
    /// The numbers of those that parameters and bodies are checked against.
    entries: BTreeSet<usize>,
    patterns: Patterns,
    formats: Formats,
}

/// What is known about all schemas of a description.
pub(crate) struct Summary {
    pub(crate) prices: Prices,
    /// The names of all members that the schemas mention.
    pub(crate) names: BTreeSet<Box<str>>,
    pub(crate) unchecked: Vec<SchemaError>,
}

impl<'d> Schemas<'d> {
    pub(crate) fn new(document: &'d Document, dialect: Dialect, formats: Formats) -> Self {
        let translation = Translation::new(document, dialect, formats);
        Self { translation, by_pointer: BTreeMap::new(), by_text: BTreeMap::new() }
    }

    /// Translates the schema at `pointer` with all that it refers to, and returns the number of its definition.
    fn add(&mut self, pointer: &str) -> Result<usize, SchemaError> {
        if let Some(known) = self.by_pointer.get(pointer) {
            return Ok(*known);
        }
        let number = self.translation.translate(pointer)?;
        let number = *self.by_text.entry(self.definitions()[number].to_string()).or_insert(number);
        self.by_pointer.insert(pointer.to_owned(), number);
        Ok(number)
    }

    /// Like `add`, for values that match any of the schemas. There must be at least one.
    pub(crate) fn add_any(&mut self, pointers: &[&str]) -> Result<usize, SchemaError> {
        let numbers = pointers.iter().map(|at| self.add(at)).collect::<Result<BTreeSet<_>, _>>()?;
        if numbers.len() == 1 {
            return self.add(pointers[0]);
        }
        let any = json!({ "anyOf": numbers.into_iter().map(keywords::reference).collect::<Value>() });
        let Translation { definitions, pointers: places, .. } = &mut self.translation;
        Ok(*self.by_text.entry(any.to_string()).or_insert_with(|| {
            places.push(pointers[0].to_owned());
            definitions.push(any.into());
            definitions.len() - 1
        }))
    }

    pub(crate) fn definitions(&self) -> &[Json] {
        &self.translation.definitions
    }

    /// Ends the translation, after which the document can be dropped.
    pub(crate) fn finish(self) -> Result<(Definitions, Summary), SchemaError> {
        let Translation { mut definitions, pointers, patterns, names, unchecked, formats, .. } =
            self.translation;
        relaxation::relax(&mut definitions);
        let prices = expansion::measure(&definitions)
            .map_err(|(number, problem)| SchemaError::new(&pointers[number], problem))?;
        let prices = Prices { pattern_states: patterns.states_max(), ..prices };
        let entries = self.by_text.into_values().collect();
        Ok((
            Definitions { schemas: definitions, pointers, entries, patterns, formats },
            Summary { prices, names, unchecked },
        ))
    }
}

impl Definitions {
    /// Passes each compiled batch to `keep`, with those numbers from [`Schemas::add_any`] that it validates.
    pub(crate) fn compile(mut self, mut keep: impl FnMut(&[usize], Compiled)) -> Result<(), SchemaError> {
        let batches = batches::divide(&self.schemas, &self.entries);
        let mut uses = vec![0_usize; self.schemas.len()];
        for number in batches.iter().flat_map(|batch| &batch.definitions) {
            uses[*number] += 1;
        }
        for batch in batches {
            let mut root = json!({ "properties": {}, "$defs": {} });
            for number in &batch.entries {
                root["properties"][number.to_string()] = keywords::reference(*number);
            }
            for number in batch.definitions {
                root["$defs"][number.to_string()] = self.schemas[number].to_value();
                uses[number] -= 1;
                if uses[number] == 0 {
                    self.schemas[number] = Json::Null;
                }
            }
            keep(&batch.entries, self.build(&root)?);
        }
        Ok(())
    }

    fn build(&self, root: &Value) -> Result<Compiled, SchemaError> {
        let mut options = self.patterns.options();
        if self.formats == Formats::Lenient {
            for (name, check) in LENIENT_CHECKS {
                options = options.with_format(name, check);
            }
        }
        options.build(root).map_err(|error| {
            let mut segments = error.instance_path().as_str().split('/').skip(2);
            let pointer = segments.next().and_then(|number| self.pointers.get(number.parse::<usize>().ok()?));
            let problem = format!("this is not a valid schema: {}", error.masked());
            SchemaError::new(pointer.map_or("", String::as_str), problem)
        })
    }
}
