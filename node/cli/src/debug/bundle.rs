//! The archive of a bug report, which lists what it lacks.

use std::collections::BTreeMap;
use std::io;

use flate2::Compression;
use flate2::write::GzEncoder;
use graticule_node_base::utc;
use serde::Serialize;
use serde_json::json;

use crate::Failure;

/// A compressed tar archive in memory.
pub(super) struct Bundle {
    builder: tar::Builder<GzEncoder<Vec<u8>>>,
    created_s: u64,
    /// Why each file or folder is absent or incomplete, by its path.
    pub(super) missing: BTreeMap<String, String>,
}

impl Bundle {
    pub(super) fn new(created_s: u64) -> Self {
        let builder = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        Self { builder, created_s, missing: BTreeMap::new() }
    }

    pub(super) fn add(&mut self, path: &str, contents: &[u8]) -> io::Result<()> {
        let mut header = tar::Header::new_gnu();
        header.set_size(contents.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(self.created_s);
        self.builder.append_data(&mut header, format!("graticule-debug/{path}"), contents)
    }

    /// Adds a response, or notes why there is none.
    pub(super) fn add_json(
        &mut self,
        path: &str,
        response: Result<impl Serialize, Failure>,
    ) -> io::Result<()> {
        match response {
            Ok(value) => self.add(path, &serde_json::to_vec_pretty(&value)?)?,
            Err(failure) => self.note_failure(path, failure),
        }
        Ok(())
    }

    pub(super) fn note_failure(&mut self, path: &str, failure: Failure) {
        match failure {
            Failure::Failed(reason) => self.note_missing(path, &reason),
            Failure::Found | Failure::Unenforced => {
                self.note_missing(path, "see the errors that the command has printed");
            }
        }
    }

    pub(super) fn note_missing(&mut self, path: &str, reason: &str) {
        // The reason can come from a peer, and is printed.
        self.missing.insert(path.to_owned(), reason.replace(char::is_control, " "));
    }

    /// Adds the manifest, and returns the contents of the file.
    pub(super) fn finish(mut self) -> io::Result<Vec<u8>> {
        let manifest = json!({
            "format": 1,
            "software": env!("CARGO_PKG_VERSION"),
            "created_utc": utc::second(self.created_s),
            "missing": self.missing,
        });
        self.add_json("manifest.json", Ok(manifest))?;
        self.builder.into_inner()?.finish()
    }
}
