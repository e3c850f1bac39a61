//! Why a starting node has no history that it can use.

use std::io;

use graticule_node_base::BodyError;
use graticule_node_consensus::history::{RejectedDocument, UpdateError};
use graticule_node_consensus::raft::ReplicaError;
use graticule_node_link::tunnel::EndpointError;
use graticule_node_tls::identity::IdentityError;

use crate::storage::history::StoreError;

/// Why the history cannot be opened.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub enum HistoryStartError {
    /// A thread cannot be started.
    Thread(#[from] io::Error),
    Store(#[from] StoreError),
    Log(#[from] ReplicaError),
    /// The certificate is not fit to dial the seeds.
    Identity(#[from] IdentityError),
    /// The endpoint that dials the seeds cannot be bound.
    Endpoint(#[from] EndpointError),
    #[error("{0}; correct `root` in `[history]` of this node's configuration")]
    FleetSignature(RejectedDocument),
    #[error("the thread of the history panicked")]
    DiskPanicked,
    #[error("the check of the documents has panicked")]
    CheckPanicked,
}

/// Why one attempt to copy the history from the seeds has failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum SeedError {
    #[error("there is no seed")]
    NoSeed,
    #[error("{0} has no address")]
    NoAddress(String),
    #[error("{0} has not responded in time")]
    TimedOut(String),
    #[error("{seed}: {cause}")]
    Failed { seed: String, cause: BodyError },
    #[error(transparent)]
    Records(#[from] UpdateError),
    #[error("it does not continue this node's history")]
    OtherHistory,
    #[error(transparent)]
    Log(#[from] ReplicaError),
}

impl SeedError {
    pub(super) fn failed(seed: &str, cause: impl Into<BodyError>) -> Self {
        Self::Failed { seed: seed.to_owned(), cause: cause.into() }
    }
}
