//! Why evidence cannot be saved, signed or read.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{}: {error}", path.display())]
    Disk { path: PathBuf, error: io::Error },
    /// The chain cannot be continued.
    #[error(
        "{}: {problem}; move the directory `evidence` into another one, which `graticule evidence report --data` can \
         read, and the node begins a new chain",
        path.display()
    )]
    Unusable { path: PathBuf, problem: String },
    #[error(
        "{}: {problem}, and no record can be proven without it; restore this one file from a backup, or move the \
         directory `evidence` away, and the node begins a new chain",
        path.display()
    )]
    NoKey { path: PathBuf, problem: &'static str },
    #[error("{}: there is no evidence; expected the data directory of a node with `[evidence]`", .0.display())]
    Absent(PathBuf),
    #[error("cannot sign a record with the node's key: {0}")]
    Signing(String),
    #[error("the system provides no random numbers")]
    NoRandomness,
    #[error("the thread for evidence has panicked; see the log of the node")]
    Panicked,
}

impl StoreError {
    /// Returns the conversion for errors of the file at `path`.
    pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::Disk { path: path.to_owned(), error }
    }

    pub(crate) fn unusable(path: &Path, problem: impl Into<String>) -> Self {
        Self::Unusable { path: path.to_owned(), problem: problem.into() }
    }
}
