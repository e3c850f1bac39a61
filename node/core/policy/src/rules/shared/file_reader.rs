//! The source of the files that documents name.

use std::collections::BTreeMap;
use std::fmt::Debug;

use bytes::Bytes;

use crate::digest::Digest;

/// Provides the files in a directory of documents. Paths are relative to it, and have no `..`.
pub trait FileReader: Debug + Send + Sync {
    /// Returns the contents of a file, or why it cannot be read.
    fn read(&self, path: &str, bytes_max: usize) -> Result<Bytes, FileError>;

    /// Returns whether an operator has deleted a file. A history publishes files together with the documents that name
    /// them, so a file that is missing there is a fault instead.
    fn is_deleted(&self, _path: &str) -> bool {
        false
    }

    /// Returns the name of a file in diagnostics.
    fn name(&self, path: &str) -> String {
        path.to_owned()
    }

    /// Returns a number that is certain to differ between any two contents of a file, if there is one.
    fn version(&self, _path: &str) -> Option<u64> {
        None
    }

    /// Returns what a file is needed for if a route names it as the description of an API.
    fn description_use(&self, _path: &str) -> DescriptionUse {
        DescriptionUse::Requests
    }

    /// Returns the trusted certificates in the contents of a file, in DER, or what is wrong with it. Readers
    /// whose documents are only compared need not decode them.
    fn authorities(&self, contents: &[u8]) -> Result<Vec<Vec<u8>>, FileError> {
        Ok(vec![contents.to_vec()])
    }
}

/// Why a file that a document names cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("there is no such file")]
    Missing,
    #[error("it contains a private key, and documents must not refer to such files")]
    PrivateKey,
    /// Has what the parser of certificates says. The text continues the words "the file".
    #[error("{0}")]
    Certificates(String),
    #[error(transparent)]
    Disk(#[from] std::io::Error),
}

/// Files in memory, by path.
impl FileReader for BTreeMap<String, Bytes> {
    fn read(&self, path: &str, _bytes_max: usize) -> Result<Bytes, FileError> {
        self.get(path).cloned().ok_or(FileError::Missing)
    }
}

/// What a loaded description is needed for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DescriptionUse {
    Requests,
    /// It is only compared with another version, so its schemas are not compiled.
    Comparison,
    /// It is known to be valid, and the same in all compared documents. It is not read, and this digest stands for it.
    Unchanged(Digest),
}
