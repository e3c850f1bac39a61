//! The folder from which an import may read the files that a description refers to.

use std::path::{Path, PathBuf};
use std::{fs, io};

use graticule_cli_common::input;
use graticule_node_openapi_import::{Files, SOURCE_BYTES_MAX};

use crate::{Failure, display_path};

pub(super) struct Folder {
    /// As the user has written it.
    written: PathBuf,
    canonical: PathBuf,
    /// The canonical paths of the description's files.
    sources: Vec<PathBuf>,
}

impl Folder {
    /// Returns `root`, or else the folder of `file`, and the path of the file in it.
    pub(super) fn around(file: &Path, root: Option<&Path>) -> Result<(Self, String), Failure> {
        let canonical = |folder: &Path| {
            fs::canonicalize(Path::new(".").join(folder)).map_err(|error| {
                Failure::with_cause(
                    format!("cannot read {}", display_path(root.map_or(file, |_| folder))),
                    error,
                )
            })
        };
        let parent = file.parent().unwrap_or(Path::new(""));
        let written = root.unwrap_or(parent);
        // The file itself may be a pipe, which has no canonical path.
        let sources = fs::canonicalize(file).into_iter().collect();
        let folder = Self { written: written.to_owned(), canonical: canonical(written)?, sources };
        let main = canonical(parent)?.join(file.file_name().unwrap_or_default());
        let main = main.strip_prefix(&folder.canonical).map(display_path).map_err(|_| {
            Failure::Failed(format!(
                "{} is not in {}; name a folder above it with --root",
                display_path(file),
                display_path(written)
            ))
        })?;
        Ok((folder, main))
    }

    /// Returns whether `path` is one of the description's files.
    pub(super) fn has_read(&self, path: &Path) -> bool {
        fs::canonicalize(path).is_ok_and(|path| self.sources.contains(&path))
    }

    /// Returns a path in the folder as the user would write it.
    pub(super) fn shown(&self, path: &str) -> String {
        display_path(&self.written.join(path))
    }
}

impl Files for Folder {
    fn read(&mut self, path: &str) -> io::Result<Vec<u8>> {
        let path = fs::canonicalize(self.canonical.join(path))?;
        if !path.starts_with(&self.canonical) {
            return Err(io::Error::other(
                "a link leads out of the folder of the description; name a folder above with --root",
            ));
        }
        // Opening a pipe would wait forever.
        if !path.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let bytes = read_bounded(&path)?;
        self.sources.push(path);
        Ok(bytes)
    }
}

/// Reads a file up to one byte beyond the limit, which shows that it is too large.
pub(super) fn read_bounded(path: &Path) -> io::Result<Vec<u8>> {
    input::read_start(path, SOURCE_BYTES_MAX + 1)
}
