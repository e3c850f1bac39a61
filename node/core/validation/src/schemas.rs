//! Collects the schemas that requests need, and compiles them together, so that each exists once.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_openapi::{Dialect, Document};
use serde_json::{Map, Value, json};

use crate::effort::Prices;
use crate::tree::Metered;

mod discriminator;
mod error;
mod expansion;
mod keywords;
mod patterns;
mod relaxation;
mod translation;

pub use error::SchemaError;
pub(crate) use keywords::definition_of;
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
pub(crate) struct Compiled {
    pub(crate) library: jsonschema::Validator<Metered>,
    pub(crate) prices: Prices,
    /// The names of all members that the schemas mention.
    pub(crate) names: BTreeSet<Box<str>>,
    pub(crate) unchecked: Vec<SchemaError>,
}

impl<'d> Schemas<'d> {
    pub(crate) fn new(document: &'d Document, dialect: Dialect) -> Self {
        let translation = Translation::new(document, dialect);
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
            definitions.push(any);
            definitions.len() - 1
        }))
    }

    pub(crate) fn definitions(&self) -> &[Value] {
        &self.translation.definitions
    }

    pub(crate) fn compile(self) -> Result<Compiled, SchemaError> {
        let Translation { mut definitions, pointers, patterns, names, unchecked, .. } = self.translation;
        relaxation::relax(&mut definitions);
        let prices = expansion::measure(&definitions)
            .map_err(|(number, problem)| SchemaError::new(&pointers[number], problem))?;
        let prices = Prices { pattern_states: patterns.states_max(), ..prices };
        let entries: Map<_, _> = self
            .by_text
            .into_values()
            .map(|number| (number.to_string(), keywords::reference(number)))
            .collect();
        let definitions: Map<_, _> = definitions
            .into_iter()
            .enumerate()
            .map(|(number, schema)| (number.to_string(), schema))
            .collect();
        let mut root = json!({});
        root["properties"] = entries.into();
        root["$defs"] = definitions.into();
        let library = patterns.options().build(&root).map_err(|error| {
            let mut segments = error.instance_path().as_str().split('/').skip(2);
            let pointer = segments.next().and_then(|number| pointers.get(number.parse::<usize>().ok()?));
            let problem = format!("this is not a valid schema: {}", error.masked());
            SchemaError::new(pointer.map_or("", String::as_str), problem)
        })?;
        Ok(Compiled { library, prices, names, unchecked })
    }
}
