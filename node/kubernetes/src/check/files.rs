//! Reads manifests from files, directories and the standard input.

use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use anyhow::{anyhow, bail};
use graticule_node_base::encoding::decode;
use graticule_node_base::size_limit::read_limited;
use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;

use super::inventory::Inventory;

/// Adds the manifests at `paths` to the inventory. Services and Secrets that the files lack are assumed to exist.
pub(super) fn read(paths: &[PathBuf], inventory: &mut Inventory) {
    inventory.resources.is_partial = true;
    for path in paths {
        read_path(path, inventory);
    }
}

fn read_path(path: &Path, inventory: &mut Inventory) {
    let is_input = path == Path::new("-");
    let origin = if is_input { "the standard input".to_owned() } else { path.display().to_string() };
    let read = if is_input {
        documents(io::stdin())
    } else if path.is_dir() {
        read_directory(path, inventory).map(|()| Vec::new())
    } else {
        fs::File::open(path).map_err(Into::into).and_then(documents)
    };
    match read {
        Ok(documents) => documents.into_iter().for_each(|document| inventory.add_document(&origin, document)),
        Err(error) => inventory.errors.push(format!("{origin}: {error}")),
    }
}

/// Skips hidden entries, and links to directories, which can form a loop.
fn read_directory(directory: &Path, inventory: &mut Inventory) -> anyhow::Result<()> {
    let errors_before = inventory.errors.len();
    let mut entries = fs::read_dir(directory)?.collect::<Result<Vec<_>, _>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries.iter().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b".")) {
        let path = entry.path();
        let is_manifest = path
            .extension()
            .is_some_and(|found| EXTENSIONS.iter().any(|known| found.eq_ignore_ascii_case(known)));
        if entry.file_type()?.is_dir() || is_manifest && path.is_file() {
            read_path(&path, inventory);
        }
    }
    if inventory.errors.len() > errors_before && directory.join("Chart.yaml").is_file() {
        // Nearly every template has one.
        inventory.errors.truncate(errors_before);
        bail!("it is a chart; render it first, with `helm template`");
    }
    Ok(())
}

fn documents(input: impl Read) -> anyhow::Result<Vec<Value>> {
    let bytes = read_limited(input, FILE_BYTES_MAX)?;
    let text = decode(&bytes)?;
    // Unlike YAML, JSON needs nothing between its documents.
    if let Ok(documents) = serde_json::Deserializer::from_str(&text).into_iter().collect() {
        return Ok(documents);
    }
    // The default budget is too small for the list of a cluster, and a snippet could show a Secret.
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_events: usize::MAX,
            max_nodes: usize::MAX,
            max_documents: usize::MAX,
            max_total_scalar_bytes: FILE_BYTES_MAX,
            enforce_alias_anchor_ratio: false,
        },
        duplicate_keys: DuplicateKeyPolicy::LastWins,
        strict_booleans: true,
        with_snippet: false,
    };
    serde_saphyr::from_multiple_with_options(&text, options).map_err(|error| {
        let help = if text.contains("{{") { "; render templates first, with `helm template`" } else { "" };
        anyhow!("{error}{help}")
    })
}

const EXTENSIONS: [&str; 3] = ["yaml", "yml", "json"];
const FILE_BYTES_MAX: usize = 256 << 20;
