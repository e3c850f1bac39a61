//! `graticule schema`: JSON Schemas, with which editors complete and check the keys of files.

use std::path::Path;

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

/// A kind of file. `into_str` returns its name, which is also that of its top-level table in [`DECLARATIONS`].
#[derive(Debug, Clone, Copy, ValueEnum, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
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

/// Returns the schemas that `directory` lacks, each with the path by which the starter files refer to it.
pub(super) fn missing_in(directory: &Path) -> Result<Vec<(String, String)>, Failure> {
    let tables = tables()?;
    let file = |kind: &FileKind| (format!("schemas/{}.json", kind.into_str()), kind.schema(&tables) + "\n");
    let files = FileKind::value_variants().iter().map(file);
    Ok(files.filter(|(name, _)| !directory.join(name).exists()).collect())
}

/// Adds the missing schemas to the `files` that are copied to `directory`, if one of those refers to a schema.
pub(super) fn add_if_referred<T: AsRef<[u8]> + From<String>>(
    directory: &Path,
    mut files: Vec<(String, T)>,
) -> Result<Vec<(String, T)>, Failure> {
    if files.iter().any(|(_, contents)| contents.as_ref().starts_with(b"#:schema .")) {
        for (name, text) in missing_in(directory)? {
            if files.iter().all(|(other, _)| *other != name) {
                files.push((name, text.into()));
            }
        }
    }
    Ok(files)
}

impl FileKind {
    fn shape(self) -> Shape {
        Shape { table: Some(self.into_str().to_owned()), ..Shape::default() }
    }

    fn schema(self, tables: &Tables) -> String {
        let mut schema = self.shape().schema(tables);
        // Taplo documents support for no later draft.
        schema["$schema"] = json!("http://json-schema.org/draft-04/schema#");
        schema["title"] =
            json!(format!("A {} file of Graticule {}", self.into_str(), env!("CARGO_PKG_VERSION")));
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
