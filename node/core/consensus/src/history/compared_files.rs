//! Supplies the files that documents name, when the documents are loaded only to compare them before and after a change. An
//! OpenAPI description takes long to parse, so one that the change leaves alone is represented by a digest instead.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use graticule_node_policy::document::{DescriptionUse, FileError, FileReader};
use graticule_node_policy::policy::Digest;

use super::document_path::DocumentPath;
use super::signature::{Signature, SignedDocument};

#[derive(Debug)]
pub(super) struct ComparedFiles(BTreeMap<String, File>);

#[derive(Debug)]
struct File {
    contents: Bytes,
    /// Its signature, if both sides of the comparison have this version.
    unchanged: Option<Signature>,
}

impl ComparedFiles {
    pub(super) fn new<'d>(
        files: impl Iterator<Item = &'d SignedDocument>,
        changed: &BTreeSet<&DocumentPath>,
    ) -> Self {
        let files = files.filter_map(|signed| {
            let (path, contents) = signed.file()?;
            Some((
                path,
                File { contents, unchanged: (!changed.contains(&signed.path)).then_some(signed.signature) },
            ))
        });
        Self(files.collect())
    }
}

impl FileReader for ComparedFiles {
    fn read(&self, path: &str, _bytes_max: usize) -> Result<Bytes, FileError> {
        self.0.get(path).map(|file| file.contents.clone()).ok_or(FileError::Missing)
    }

    fn description_use(&self, path: &str) -> DescriptionUse {
        match self.0.get(path).and_then(|file| file.unchanged) {
            Some(signature) => DescriptionUse::Unchanged(Digest::of(signature.as_bytes())),
            None => DescriptionUse::Comparison,
        }
    }
}
