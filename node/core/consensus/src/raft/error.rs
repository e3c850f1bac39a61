//! Errors of a replica and of the decoders.

use bytes::TryGetError;

use super::VoterId;

/// A reason for which a replica refuses a call. The call has changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ReplicaError {
    /// Only the leader can do this. Contains the leader, if it is known.
    #[error("this voter is not the leader")]
    NotLeader(Option<VoterId>),
    /// The payload exceeds [`PAYLOAD_BYTES_MAX`](super::PAYLOAD_BYTES_MAX).
    #[error("the entry exceeds 40 MiB")]
    TooLarge,
    /// The voter belongs to a history already.
    #[error("this node already belongs to a history")]
    NotEmpty,
    /// The log on disk contradicts itself.
    #[error("the log on disk is inconsistent")]
    Inconsistent,
    /// Another voter is being added or removed.
    #[error("another change of the voters is in progress")]
    ChangeInProgress,
    /// The node is a voter already.
    #[error("the node is already a voter")]
    AlreadyVoter,
    /// The node is no voter.
    #[error("the node is not a voter")]
    NotVoter,
    /// Without this voter, no node could continue the history.
    #[error("the last voter cannot be removed")]
    LastVoter,
    /// There are [`VOTERS_MAX`](super::VOTERS_MAX) voters.
    #[error("there are too many voters")]
    TooManyVoters,
}

/// An error in decoding an entry or a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The first byte is unknown, so the data was probably written by a newer version.
    #[error("unknown kind: {0}")]
    UnknownKind(u8),
    /// The data ends too early.
    #[error("truncated")]
    Truncated,
    /// The named part exceeds its limit.
    #[error("{0} over its limit")]
    TooLarge(&'static str),
    /// The named part is malformed.
    #[error("{0} is malformed")]
    Malformed(&'static str),
}

impl From<TryGetError> for DecodeError {
    fn from(_: TryGetError) -> Self {
        Self::Truncated
    }
}
