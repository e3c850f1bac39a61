//! Errors of the store, with advice for the operator.

use std::io;
use std::path::PathBuf;

use graticule_node_base::BodyError;

use super::FORMAT;

/// An error about the file of the store.
#[derive(Debug, thiserror::Error)]
#[error("{}: {problem}", .path.display())]
pub struct StoreError {
    pub path: PathBuf,
    /// What is wrong.
    pub problem: StoreProblem,
}

/// What is wrong with the file of the store.
#[derive(Debug, thiserror::Error)]
pub enum StoreProblem {
    /// Another process has the file open.
    #[error("in use by another process; stop it, or give each node its own data directory")]
    InUse,
    /// A newer version of Graticule has written the file, in this format.
    #[error("has format {0}, but this version of graticule supports only {FORMAT}; install a newer version")]
    Newer(u64),
    /// The file is damaged, or another program has written it.
    #[error("damaged, or not a history of documents: {0}")]
    Damaged(BodyError),
    /// The disk reported an error, for example because it is full.
    #[error(transparent)]
    Io(io::Error),
}

impl<E: Into<redb::Error>> From<E> for StoreProblem {
    fn from(error: E) -> Self {
        match error.into() {
            redb::Error::Io(error) => match error.kind() {
                io::ErrorKind::ResourceBusy => Self::InUse,
                // Reported by redb for files that it has not written, and for truncated ones.
                io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => Self::Damaged(error.into()),
                _ => Self::Io(error),
            },
            redb::Error::PreviousIo => {
                Self::Io(io::Error::other("an earlier write failed; the file must be opened again"))
            }
            error => Self::Damaged(error.into()),
        }
    }
}
