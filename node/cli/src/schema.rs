//! `graticule schema`: JSON Schemas, with which editors complete and check the keys of files.

use std::path::Path;

use clap::ValueEnum;
use graticule_node_config::config::NodeConfig;
use graticule_node_policy::document::{fleet_shape, plan_shape, tenant_shape};
use graticule_node_reader::forms::table;
use graticule_node_reader::shape::Shape;
use serde_json::json;

use super::output::print;

/// Print the JSON Schema of a kind of file.
#[derive(Debug, clap::Args)]
pub(super) struct SchemaOptions {
    /// The kind of file
    kind: FileKind,
}

/// A kind of file that has a schema.
#[derive(Debug, Clone, Copy, ValueEnum, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
enum FileKind {
    Tenant,
    Plan,
    Fleet,
    Node,
}

pub(super) fn run(options: &SchemaOptions) {
    print(options.kind.schema());
}

/// Returns the schemas that `directory` lacks, each with the path by which the starter files refer to it.
pub(super) fn missing_in(directory: &Path) -> Vec<(String, String)> {
    let file = |kind: &FileKind| (format!("schemas/{}.json", kind.into_str()), kind.schema() + "\n");
    let files = FileKind::value_variants().iter().map(file);
    files.filter(|(name, _)| !directory.join(name).exists()).collect()
}

/// Adds the missing schemas to the `files` that are copied to `directory`, if one of those refers to a schema.
pub(super) fn add_if_referred<T: AsRef<[u8]> + From<String>>(
    directory: &Path,
    mut files: Vec<(String, T)>,
) -> Vec<(String, T)> {
    if files.iter().any(|(_, contents)| contents.as_ref().starts_with(b"#:schema .")) {
        for (name, text) in missing_in(directory) {
            if files.iter().all(|(other, _)| *other != name) {
                files.push((name, text.into()));
            }
        }
    }
    files
}

impl FileKind {
    fn shape(self) -> Shape {
        match self {
            Self::Tenant => tenant_shape(),
            Self::Plan => plan_shape(),
            Self::Fleet => fleet_shape(),
            Self::Node => table(NodeConfig::KEYS),
        }
    }

    fn schema(self) -> String {
        let mut schema = self.shape().schema();
        // Taplo documents support for no later draft.
        schema["$schema"] = json!("http://json-schema.org/draft-04/schema#");
        schema["title"] =
            json!(format!("A {} file of Graticule {}", self.into_str(), env!("CARGO_PKG_VERSION")));
        format!("{schema:#}")
    }
}

#[cfg(test)]
mod reader_tests;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copied_files_get_the_missing_schemas_if_they_refer_to_one() {
        let directory = tempfile::tempdir().unwrap();
        crate::init::write_new(directory.path(), &[("schemas/node.json", "{}")]).unwrap();
        let added = |text: &str| -> Vec<String> {
            let files = ["fleet.toml", "schemas/plan.json"].map(|name| (name.to_owned(), text.to_owned()));
            let files = add_if_referred(directory.path(), files.to_vec());
            files.into_iter().skip(2).map(|(name, _)| name).collect()
        };
        assert_eq!(added("version = 1"), [""; 0]);
        assert_eq!(added("#:schema ./schemas/fleet.json"), ["schemas/tenant.json", "schemas/fleet.json"]);
    }
}
