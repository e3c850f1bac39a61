//! Errors of the usage store, with advice for the operator.

use std::io;

use super::format::FORMAT;
use graticule_node_control::storage::database::is_damage;

/// The reason why a call of the store has failed.
#[derive(Debug, thiserror::Error)]
pub enum UsageError {
    /// Another process has the file open.
    #[error("in use by another process; stop it, or use the admin API of the running node")]
    InUse,
    /// A newer version of Graticule has written the file, in this format.
    #[error("has format {0}, but this version of graticule supports only {FORMAT}; install a newer version")]
    Newer(u64),
    /// The file is damaged, or another program has written it.
    #[error("damaged, or not a file of usage records: {0}")]
    Damaged(String),
    /// The disk reported an error, for example because it is full.
    #[error(transparent)]
    Io(io::Error),
    /// A cursor belongs to another store.
    #[error("the cursor is not from this node's records; request /v1/usage/records from this node again")]
    UnknownCursor,
}

impl<E: Into<redb::Error>> From<E> for UsageError {
    fn from(error: E) -> Self {
        match error.into() {
            error if is_damage(&error) => Self::Damaged(error.to_string()),
            redb::Error::Io(error) if error.kind() == io::ErrorKind::ResourceBusy => Self::InUse,
            redb::Error::Io(error) => Self::Io(error),
            _ => Self::Io(io::Error::other("an earlier write failed")),
        }
    }
}

impl UsageError {
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Damaged(_))
    }
}
