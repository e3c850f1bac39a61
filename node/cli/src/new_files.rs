//! Writes files atomically: several new ones or none of them, or one in place of another.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown, symlink};
use std::path::{Path, PathBuf};

use graticule_cli_common::input;

use super::{Failure, display_path};

/// A file to create.
pub(super) struct NewFile {
    pub(super) path: PathBuf,
    text: String,
    is_secret: bool,
}

/// The files and directories created so far. They are removed when this is dropped before [`keep`](Self::keep).
#[derive(Default)]
pub(super) struct CreatedFiles(Vec<PathBuf>);

impl NewFile {
    pub(super) fn public(path: PathBuf, text: impl Into<String>) -> Self {
        Self { path, text: text.into(), is_secret: false }
    }

    /// Returns a file that only its owner can read.
    pub(super) fn secret(path: PathBuf, text: impl Into<String>) -> Self {
        Self { path, text: text.into(), is_secret: true }
    }

    /// Returns whether the file exists with these contents. Fails if something else has its path.
    pub(super) fn exists(&self) -> Result<bool, Failure> {
        if fs::symlink_metadata(&self.path).is_err() {
            return Ok(false);
        }
        if self.path.is_file()
            && input::read(&self.path, self.text.len()).is_ok_and(|contents| contents == self.text.as_bytes())
        {
            return Ok(true);
        }
        Err(Failure::Failed(format!(
            "{} exists with other contents; nothing was written: choose another directory or remove it",
            display_path(&self.path)
        )))
    }

    fn write_in(&self, directory: &Path) -> io::Result<()> {
        let permissions = Permissions::from_mode(if self.is_secret { 0o600 } else { 0o644 });
        let mut file = tempfile::Builder::new().permissions(permissions).tempfile_in(directory)?;
        // The package gives the directory of certificates to the node's user, who must be able to read them.
        if rustix::process::geteuid().is_root() && directory.ends_with("certificates") {
            fchown(&file, Some(fs::metadata(directory)?.uid()), None)?;
        }
        file.write_all(self.text.as_bytes())?;
        file.as_file().sync_all()?;
        file.persist_noclobber(&self.path)?;
        Ok(())
    }
}

impl CreatedFiles {
    /// Creates those of the files that do not exist yet, each atomically.
    pub(super) fn write(&mut self, files: &[NewFile]) -> Result<(), Failure> {
        for file in files {
            if !file.exists()? {
                let directory = parent(&file.path);
                self.create_directory(directory)?;
                self.record(&file.path, file.write_in(directory))?;
            }
        }
        Ok(())
    }

    /// Creates a directory and its missing parents.
    pub(super) fn create_directory(&mut self, path: &Path) -> Result<(), Failure> {
        let ancestors: Vec<_> = path.ancestors().filter(|path| !path.as_os_str().is_empty()).collect();
        let mut missing = ancestors.into_iter().rev().filter(|path| !path.is_dir());
        missing.try_for_each(|path| self.record(path, fs::create_dir(path)))
    }

    /// Creates a symbolic link to the absolute path of `target`.
    pub(super) fn link(&mut self, path: &Path, target: &Path) -> Result<(), Failure> {
        self.record(path, fs::canonicalize(target).and_then(|target| symlink(target, path)))
    }

    /// Makes the files durable, and keeps them.
    pub(super) fn keep(mut self) -> Result<(), Failure> {
        let mut directories: Vec<_> = self.0.iter().map(|path| parent(path)).collect();
        directories.dedup();
        for path in directories {
            File::open(path)
                .and_then(|directory| directory.sync_all())
                .map_err(|error| unwritable(path, &error))?;
        }
        self.0.clear();
        Ok(())
    }

    fn record(&mut self, path: &Path, creation: io::Result<()>) -> Result<(), Failure> {
        creation.map_err(|error| unwritable(path, &error))?;
        self.0.push(path.to_owned());
        Ok(())
    }
}

impl Drop for CreatedFiles {
    fn drop(&mut self) {
        for path in self.0.iter().rev() {
            // The failure that led here is the one to report.
            let _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path));
        }
    }
}

/// Replaces the file atomically, so that a program that starts meanwhile never reads a part of it.
pub(super) fn replace_file(directory: &Path, name: &str, contents: &[u8]) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    replace(&directory.join(name), contents, 0o644)
}

/// Like [`replace_file`], for a file that only its owner can read, and that has to survive a crash.
pub(super) fn replace_secret_file(path: &Path, contents: &[u8]) -> io::Result<()> {
    if fs::symlink_metadata(path).is_ok_and(|metadata| !metadata.is_file()) {
        return Err(io::Error::other("expected a regular file, or a new name"));
    }
    // Opened first, because the error of a temporary file would name that file.
    let directory = File::open(parent(path))?;
    replace(path, contents, 0o600)?;
    directory.sync_all()
}

fn replace(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let mut file =
        tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(parent(path))?;
    file.write_all(contents)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::Failed(format!(
        "cannot create {}: {error}; nothing was written: check the path, its permissions and the free space",
        display_path(path)
    ))
}
