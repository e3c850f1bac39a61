//! The errors of commands that use the file of a history without its node.

use std::io;
use std::path::PathBuf;

use graticule_node_consensus::history::Rejection;

use super::saved::Damage;
use crate::storage::history::StoreError;

/// Why a command cannot read or prepare the history in a data directory.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub enum OfflineError {
    Store(#[from] StoreError),
    Damaged(#[from] Damage),
    Rejected(#[from] Rejection),
    #[error("the history has invalid documents")]
    InvalidDocuments,
    #[error("cannot create {path}: {error}")]
    Directory {
        path: PathBuf,
        error: io::Error,
    },
    #[error("a thread panicked")]
    Panicked,
}
