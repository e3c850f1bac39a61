//! What the caller of a replica keeps on disk and does for it.

use bytes::Bytes;

use super::{LogEntry, Position, VoterId, VoterMessage, VoterSet};

/// A voter's term and vote, which it must never forget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Ballot {
    /// The highest term that the voter knows.
    pub term: u64,
    /// For whom it voted in this term.
    pub vote: Option<VoterId>,
}

/// Where a log begins: at the position up to which the saved state of the application contains everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SnapshotMeta {
    /// The position before the first entry of the log.
    pub position: Position,
    /// The voters at this position.
    pub voters: VoterSet,
}

/// The log on disk. The default value is an empty disk.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SavedLog {
    /// The last saved term and vote.
    pub ballot: Ballot,
    /// The last saved beginning of the log.
    pub snapshot: SnapshotMeta,
    /// All entries after the snapshot, in order.
    pub entries: Vec<LogEntry>,
}

/// A change of the log on disk, to be made at once and in the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Save {
    /// The new term and vote, if they have changed.
    pub ballot: Option<Ballot>,
    /// The new beginning of the log, if it has changed. Entries up to its position are removed.
    pub snapshot: Option<SnapshotMeta>,
    /// The index from which on all entries are removed, and the new entries from there on.
    pub append: Option<(u64, Vec<LogEntry>)>,
}

impl Save {
    /// Returns whether nothing has changed.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// What the caller must do for a replica, in the order of the fields.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Output {
    /// Must be synced to disk before any other field is used.
    pub save: Save,
    /// Messages to other voters. They may be lost, duplicated and reordered.
    pub send: Vec<(VoterId, VoterMessage)>,
    /// Committed commands with their indexes.
    pub committed: Vec<(u64, Bytes)>,
    /// Voters that are too far behind for the log and need the state of the application, see
    /// [`Replica::snapshot_at`](super::Replica::snapshot_at). They are listed again until they have it.
    pub snapshots: Vec<VoterId>,
}
