//! Errors about unusable certificates and keys, with advice for the operator.

use std::fmt;
use std::path::{Path, PathBuf};

use super::PeerIdentity;

/// An error about the node's identity, an authority or a peer's certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub enum IdentityError {
    /// A file cannot be used. The error persists until the file is fixed.
    #[error("{}: {problem}; {remedy}", .path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The problem with the file.
        problem: String,
        /// Advice for the operator.
        remedy: &'static str,
    },
    /// An authority cannot issue the requested certificate.
    Order(String),
    /// The peer's certificate does not contain a valid name.
    Peer(String),
    /// The TLS library rejected a value of this node. This is a bug, not an error of a peer or of the
    /// operator.
    #[error("the TLS library refused: {0}")]
    Library(String),
}

impl IdentityError {
    /// Returns the error for a file, with advice for the operator.
    pub fn file(path: &Path, problem: impl fmt::Display, remedy: &'static str) -> Self {
        Self::File { path: path.to_owned(), problem: problem.to_string(), remedy }
    }

    pub(super) fn renamed(path: &Path, old: &PeerIdentity, new: &PeerIdentity) -> Self {
        let problem = format!("names {new}, but this node runs as {old}");
        Self::file(path, problem, "restart the node to give it another name")
    }

    pub(super) fn no_peer() -> Self {
        Self::Peer("no peer certificate: the handshake is not complete".to_owned())
    }

    pub(super) fn library(error: impl fmt::Display) -> Self {
        Self::Library(error.to_string())
    }
}
