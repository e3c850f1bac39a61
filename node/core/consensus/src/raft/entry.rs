//! The entries of the log, their positions and their encoding.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use noraft::{LogEntries, LogIndex, LogPosition, Term};

use super::{DecodeError, VoterSet};

/// The position of an entry. No two entries of a history have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position {
    /// The term of the leader that wrote the entry.
    pub term: u64,
    /// The number of the entry in the log, which begins with 1. Zero is the position before it.
    pub index: u64,
}

impl Position {
    pub(super) fn encode(self, out: &mut BytesMut) {
        out.put_u64(self.term);
        out.put_u64(self.index);
    }

    pub(super) fn decode(bytes: &mut Bytes) -> Result<Self, DecodeError> {
        Ok(Self { term: bytes.try_get_u64()?, index: bytes.try_get_u64()? })
    }
}

impl From<LogPosition> for Position {
    fn from(position: LogPosition) -> Self {
        Self { term: position.term.get(), index: position.index.get() }
    }
}

impl From<Position> for LogPosition {
    fn from(position: Position) -> Self {
        Self::new(Term::new(position.term), LogIndex::new(position.index))
    }
}

/// An entry of the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogEntry {
    /// A leader began this term.
    Term(u64),
    /// From here on, these voters decide.
    Voters(Box<VoterSet>),
    /// A payload of the application.
    Command(Bytes),
}

impl LogEntry {
    /// Appends the entry. Its first byte identifies the format of the rest.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Term(term) => {
                out.put_u8(TERM);
                out.put_u64(*term);
            }
            Self::Voters(voters) => {
                out.put_u8(VOTERS);
                voters.encode(out);
            }
            Self::Command(payload) => {
                out.put_u8(COMMAND);
                out.extend_from_slice(payload);
            }
        }
    }

    /// Decodes what [`encode`](Self::encode) has written. Nothing may follow it. A payload shares the
    /// memory of `bytes`.
    pub fn decode(mut bytes: Bytes) -> Result<Self, DecodeError> {
        match bytes.try_get_u8()? {
            TERM => {
                let term = bytes.try_get_u64()?;
                if bytes.is_empty() { Ok(Self::Term(term)) } else { Err(DecodeError::Malformed("term")) }
            }
            VOTERS => Ok(Self::Voters(Box::new(VoterSet::decode(bytes)?))),
            COMMAND if bytes.len() > PAYLOAD_BYTES_MAX => Err(DecodeError::TooLarge("payload")),
            COMMAND => Ok(Self::Command(bytes)),
            unknown => Err(DecodeError::UnknownKind(unknown)),
        }
    }

    /// Returns the number of bytes in the payload.
    pub(super) fn payload_len(&self) -> usize {
        if let Self::Command(payload) = self { payload.len() } else { 0 }
    }
}

/// Returns the positions of `entries`, which follow `previous` in the log of a leader of `term`. Returns
/// `None` if no such leader can have this log.
pub(super) fn positions(previous: Position, entries: &[LogEntry], term: u64) -> Option<LogEntries> {
    let mut last_term = previous.term;
    let is_possible = previous.index.checked_add(entries.len() as u64).is_some()
        && entries.iter().all(|entry| match entry {
            LogEntry::Term(next) => std::mem::replace(&mut last_term, *next) <= *next,
            LogEntry::Voters(voters) => !voters.is_empty(),
            LogEntry::Command(_) => true,
        })
        && last_term <= term;
    let entries = entries.iter().map(|entry| match entry {
        LogEntry::Term(term) => noraft::LogEntry::Term(Term::new(*term)),
        LogEntry::Voters(voters) => noraft::LogEntry::ClusterConfig(voters.0.clone()),
        LogEntry::Command(_) => noraft::LogEntry::Command,
    });
    is_possible.then(|| LogEntries::from_iter(previous.into(), entries))
}

/// The maximum length of a command's payload: 40 MiB, for a file of 16 MiB and the version to return to.
pub const PAYLOAD_BYTES_MAX: usize = 40 << 20;
/// The maximum index of a snapshot that another voter has sent. Indexes that are counted up from it cannot
/// overflow.
pub(super) const SNAPSHOT_INDEX_MAX: u64 = u64::MAX / 2;

const TERM: u8 = 1;
const VOTERS: u8 = 2;
const COMMAND: u8 = 3;
