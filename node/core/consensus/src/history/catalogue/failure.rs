//! The failure of a tenant's last staged change. It is part of the document's record, and so outlives that of the change.

use minicbor::{Decode, Encode};

/// Why a rollout has failed, and what has become of the change.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Failure {
    /// The index of the change.
    #[n(0)]
    pub change: u64,
    /// The version that it has published.
    #[n(1)]
    pub version: u64,
    #[n(2)]
    pub reason: String,
    #[n(3)]
    pub outcome: FailureOutcome,
}

/// What has become of a change that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum FailureOutcome {
    /// It was withdrawn from all nodes.
    #[n(0)]
    RolledBack,
    /// It stays in force on the nodes that it has reached.
    #[n(1)]
    Halted,
    /// It is in force on all nodes, because it only permits less.
    #[n(2)]
    Completed,
}
