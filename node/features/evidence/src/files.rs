//! The files of evidence, with errors that name them.

use std::io;

use graticule_node_data::{Invalid, Store};

use crate::StoreError;

/// Cheap to clone. All calls block until the disk responds.
#[derive(Debug, Clone)]
pub(crate) struct Directory(pub(crate) Store);

impl Directory {
    /// Returns the bytes of a file, if it exists. It changes nothing, because reports and commands read too.
    pub(crate) fn read(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        match self.0.read(name, FILE_BYTES_MAX).map_err(self.error_at(name))? {
            Some(contents) if Invalid::check_format(&contents).is_err() => {
                Err(StoreError::Newer(self.0.path(name)))
            }
            contents => Ok(contents),
        }
    }

    pub(crate) fn replace(&self, name: &str, contents: &[u8]) -> Result<(), StoreError> {
        self.0.replace(name, contents).map_err(self.error_at(name))
    }

    /// Returns whether the file has existed.
    pub(crate) fn remove(&self, name: &str) -> Result<bool, StoreError> {
        self.0.remove(name).map_err(self.error_at(name))
    }

    /// Returns the conversion for errors of a file.
    pub(crate) fn error_at(&self, name: &str) -> impl Fn(io::Error) -> StoreError {
        move |error| StoreError::Disk { path: self.0.path(name), error }
    }
}

pub(crate) const FILE_BYTES_MAX: usize = 2 << 30;
