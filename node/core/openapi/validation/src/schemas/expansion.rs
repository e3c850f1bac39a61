//! Limits how many schemas apply to one value through references and keywords such as `allOf`.
//!
//! Validation counts its steps only when `jsonschema` reads the value. This limit bounds the library's work between two such
//! reads, and its stack.

use graticule_node_openapi::Json;

use super::keywords::{children, definition_of, is_in_place};
use crate::effort::Prices;

/// Returns the worst cases by which validation counts its steps. If a limit is exceeded, returns the number of the definition and
/// a message.
pub(super) fn measure(definitions: &[Json]) -> Result<Prices, (usize, String)> {
    let mut expansion = Expansion {
        definitions,
        is_open: vec![false; definitions.len()],
        total: 0,
        count: Count::default(),
        prices: Prices::default(),
    };
    for (number, definition) in definitions.iter().enumerate() {
        expansion.visit(definition, "").map_err(|problem| (number, problem))?;
    }
    Ok(expansion.prices)
}

struct Expansion<'d> {
    definitions: &'d [Json],
    /// The definitions on the current path. The library does not follow a cycle either.
    is_open: Vec<bool>,
    total: u64,
    count: Count,
    prices: Prices,
}

/// The schemas for one value.
#[derive(Default)]
struct Count {
    all: u64,
    idle: u64,
    errors: u64,
}

impl Expansion<'_> {
    /// Measures `schema`, which is written under `keyword`, and all that is written in it.
    fn visit(&mut self, schema: &Json, keyword: &str) -> Result<(), String> {
        if !is_in_place(keyword) {
            self.count = Count::default();
            self.expand(schema, 0)?;
            self.prices.idle_schemas = self.prices.idle_schemas.max(self.count.idle);
            self.prices.errors_per_value = self.prices.errors_per_value.max(self.count.errors);
        }
        let patterns = schema.get("patternProperties").and_then(Json::as_object);
        let for_names = if keyword == "propertyNames" {
            self.count.all
        } else {
            patterns.map_or(0, |all| all.keys().len() as u64)
        };
        self.prices.name_schemas = self.prices.name_schemas.max(for_names);
        children(schema).into_iter().try_for_each(|(keyword, child)| self.visit(child, keyword))
    }

    fn expand(&mut self, schema: &Json, depth: usize) -> Result<(), String> {
        self.count.all += 1;
        self.count.idle += u64::from(schema.members().next().is_none());
        self.count.errors += possible_errors(schema);
        self.total += 1;
        if depth > DEPTH_MAX {
            return Err(format!("more than {DEPTH_MAX} nested schemas apply to one value; flatten them"));
        }
        if self.count.all > SCHEMAS_PER_VALUE_MAX {
            return Err(format!(
                "more than {SCHEMAS_PER_VALUE_MAX} schemas apply to one value; simplify them"
            ));
        }
        if self.total > SCHEMAS_MAX {
            return Err(format!("the references expand to more than {SCHEMAS_MAX} schemas; simplify them"));
        }
        if let Some(number) = definition_of(schema)
            && !self.is_open[number]
        {
            self.is_open[number] = true;
            self.expand(&self.definitions[number], depth + 1)?;
            self.is_open[number] = false;
        }
        for (keyword, value) in schema.members() {
            match value {
                _ if !is_in_place(keyword) => {}
                Json::Array(list) => list.iter().try_for_each(|one| self.expand(one, depth + 1))?,
                Json::Object(map) if keyword == "dependentSchemas" => {
                    map.iter().try_for_each(|(_, one)| self.expand(one, depth + 1))?;
                }
                one => self.expand(one, depth + 1)?,
            }
        }
        Ok(())
    }
}

/// Counts each name that can be missing, and a long pattern, which its error contains, as several.
fn possible_errors(schema: &Json) -> u64 {
    let lists = schema["dependentRequired"].members().map(|(_, list)| list);
    let names: usize = lists.chain(schema.get("required")).map(|list| list.items().len()).sum();
    (1 + names + schema.get("pattern").and_then(Json::as_str).map_or(0, str::len) / 256) as u64
}

const DEPTH_MAX: usize = 100;
const SCHEMAS_PER_VALUE_MAX: u64 = 20_000;
const SCHEMAS_MAX: u64 = 5_000_000;
