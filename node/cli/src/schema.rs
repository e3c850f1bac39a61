//! `graticule schema`: JSON Schemas, with which editors complete and check the keys of files.

use clap::ValueEnum;
use serde_json::json;

use super::Failure;
use super::output::print;

mod shape;

use shape::{Shape, Tables};

/// Print the JSON Schema of a kind of file.
#[derive(Debug, clap::Args)]
pub(super) struct SchemaOptions {
    /// The kind of file
    kind: FileKind,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FileKind {
    Tenant,
    Plan,
    Fleet,
    Node,
}

pub(super) fn run(options: &SchemaOptions) -> Result<(), Failure> {
    print(options.kind.schema(&tables()?));
    Ok(())
}

/// Returns each schema with the path by which the starter files refer to it.
pub(super) fn files() -> Result<Vec<(String, String)>, Failure> {
    let tables = tables()?;
    let file = |kind: &FileKind| (format!("schemas/{}.json", kind.name()), kind.schema(&tables) + "\n");
    Ok(FileKind::value_variants().iter().map(file).collect())
}

impl FileKind {
    /// Returns the name of the kind, and of its top-level table in [`DECLARATIONS`].
    fn name(self) -> &'static str {
        match self {
            Self::Tenant => "tenant",
            Self::Plan => "plan",
            Self::Fleet => "fleet",
            Self::Node => "node",
        }
    }

    fn shape(self) -> Shape {
        Shape { table: Some(self.name().to_owned()), ..Shape::default() }
    }

    fn schema(self, tables: &Tables) -> String {
        let mut schema = self.shape().schema(tables);
        // Taplo documents support for no later draft.
        schema["$schema"] = json!("http://json-schema.org/draft-04/schema#");
        schema["title"] = json!(format!("A {} file of Graticule {}", self.name(), env!("CARGO_PKG_VERSION")));
        format!("{schema:#}")
    }
}

fn tables() -> Result<Tables, Failure> {
    toml::from_str(DECLARATIONS)
        .map_err(|error| Failure::with_cause("the built-in schemas are invalid", error))
}

const DECLARATIONS: &str = concat!(
    include_str!("schema/tenant.toml"),
    include_str!("schema/policies.toml"),
    include_str!("schema/fleet.toml"),
    include_str!("schema/node.toml"),
);

#[cfg(test)]
mod tests;
