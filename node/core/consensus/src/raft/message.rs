//! The messages between voters and their encoding.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{DecodeError, LogEntry, PAYLOAD_BYTES_MAX, Position};

/// A message from one voter to another. It does not contain its sender, which the transport authenticates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VoterMessage {
    /// Asks whether the recipient would vote for the sender. This prevents elections that a voter would
    /// only begin because it was cut off.
    PreVoteCall {
        /// A number that the reply repeats.
        attempt: u64,
        /// The last position of the sender's log.
        last: Position,
    },
    /// Confirms that the sender has not heard from a leader for a while and has no newer log.
    PreVoteReply {
        /// The number of the call.
        attempt: u64,
    },
    /// Asks for the recipient's vote.
    VoteCall {
        /// The term in which the sender wants to lead.
        term: u64,
        /// The last position of the sender's log.
        last: Position,
    },
    /// Answers a [`VoteCall`](Self::VoteCall).
    VoteReply {
        /// The term of the sender.
        term: u64,
        /// Whether the sender votes for the recipient.
        is_granted: bool,
    },
    /// Sends the leader's entries, or none to show that there is a leader.
    AppendCall(AppendCall),
    /// Answers an [`AppendCall`](Self::AppendCall).
    AppendReply {
        /// The term of the sender.
        term: u64,
        /// The round of the call.
        round: u64,
        /// The last position of the sender's log.
        last: Position,
    },
}

/// A leader's entries for one voter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppendCall {
    /// The leader's term.
    pub term: u64,
    /// The leader's last [`Round`](super::Round).
    pub round: u64,
    /// The last index that the leader knows to be committed.
    pub commit_index: u64,
    /// The position before the first of `entries`.
    pub previous: Position,
    /// Consecutive entries of the leader's log.
    pub entries: Vec<LogEntry>,
}

impl VoterMessage {
    /// Returns the term of the sender, which messages of a pre-vote do not contain.
    pub(super) fn term(&self) -> Option<u64> {
        match self {
            Self::PreVoteCall { .. } | Self::PreVoteReply { .. } => None,
            Self::VoteCall { term, .. }
            | Self::VoteReply { term, .. }
            | Self::AppendCall(AppendCall { term, .. })
            | Self::AppendReply { term, .. } => Some(*term),
        }
    }

    /// Returns whether the recipient has asked for this message.
    pub(super) fn is_reply(&self) -> bool {
        matches!(self, Self::PreVoteReply { .. } | Self::VoteReply { .. } | Self::AppendReply { .. })
    }

    /// Appends the message. Its first byte identifies the format of the rest.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::PreVoteCall { attempt, last } => {
                out.put_u8(PRE_VOTE_CALL);
                out.put_u64(*attempt);
                last.encode(out);
            }
            Self::PreVoteReply { attempt } => {
                out.put_u8(PRE_VOTE_REPLY);
                out.put_u64(*attempt);
            }
            Self::VoteCall { term, last } => {
                out.put_u8(VOTE_CALL);
                out.put_u64(*term);
                last.encode(out);
            }
            Self::VoteReply { term, is_granted } => {
                out.put_u8(if *is_granted { VOTE_GRANTED } else { VOTE_DENIED });
                out.put_u64(*term);
            }
            Self::AppendCall(call) => {
                out.put_u8(APPEND_CALL);
                call.encode(out);
            }
            Self::AppendReply { term, round, last } => {
                out.put_u8(APPEND_REPLY);
                out.put_u64(*term);
                out.put_u64(*round);
                last.encode(out);
            }
        }
    }

    /// Returns the encoding in parts if the message ends with a long payload, whose memory the last part shares.
    pub(crate) fn encode_long(&self) -> Option<Vec<Bytes>> {
        let Self::AppendCall(call) = self else { return None };
        let LogEntry::Command(payload) = call.entries.last()? else { return None };
        if payload.len() <= MESSAGE_PAYLOAD_BYTES {
            return None;
        }
        let mut without_payload = call.clone();
        *without_payload.entries.last_mut()? = LogEntry::Command(Bytes::new());
        let mut head = BytesMut::new();
        Self::AppendCall(without_payload).encode(&mut head);
        // The head ends with the length and the kind of the last entry.
        let kind_at = head.len() - 1;
        head[kind_at - LENGTH_BYTES..kind_at].copy_from_slice(&(payload.len() as u32 + 1).to_be_bytes());
        Some(vec![head.freeze(), payload.clone()])
    }

    /// Decodes a whole message, which has at most [`MESSAGE_BYTES_MAX`]. Short payloads are copied, so that an
    /// entry does not keep the memory of all others.
    pub fn decode(mut bytes: Bytes) -> Result<Self, DecodeError> {
        if bytes.len() > MESSAGE_BYTES_MAX {
            return Err(DecodeError::TooLarge("message"));
        }
        let message = match bytes.try_get_u8()? {
            PRE_VOTE_CALL => {
                Self::PreVoteCall { attempt: bytes.try_get_u64()?, last: Position::decode(&mut bytes)? }
            }
            PRE_VOTE_REPLY => Self::PreVoteReply { attempt: bytes.try_get_u64()? },
            VOTE_CALL => Self::VoteCall { term: bytes.try_get_u64()?, last: Position::decode(&mut bytes)? },
            VOTE_GRANTED => Self::VoteReply { term: bytes.try_get_u64()?, is_granted: true },
            VOTE_DENIED => Self::VoteReply { term: bytes.try_get_u64()?, is_granted: false },
            APPEND_CALL => Self::AppendCall(AppendCall::decode(&mut bytes)?),
            APPEND_REPLY => Self::AppendReply {
                term: bytes.try_get_u64()?,
                round: bytes.try_get_u64()?,
                last: Position::decode(&mut bytes)?,
            },
            unknown => return Err(DecodeError::UnknownKind(unknown)),
        };
        if bytes.is_empty() { Ok(message) } else { Err(DecodeError::Malformed("end of message")) }
    }
}

impl AppendCall {
    /// Returns the position of the last entry, or `previous` if there is none.
    pub(super) fn last(&self) -> Position {
        let term_of = |entry: &LogEntry| if let LogEntry::Term(term) = entry { Some(*term) } else { None };
        let term = self.entries.iter().rev().find_map(term_of).unwrap_or(self.previous.term);
        Position { term, index: self.previous.index + self.entries.len() as u64 }
    }

    fn encode(&self, out: &mut BytesMut) {
        out.put_u64(self.term);
        out.put_u64(self.round);
        out.put_u64(self.commit_index);
        self.previous.encode(out);
        out.put_u32(self.entries.len() as u32);
        for entry in &self.entries {
            let start = out.len();
            out.put_u32(0);
            entry.encode(out);
            let length = (out.len() - start - LENGTH_BYTES) as u32;
            out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
        }
    }

    fn decode(bytes: &mut Bytes) -> Result<Self, DecodeError> {
        let mut call = Self {
            term: bytes.try_get_u64()?,
            round: bytes.try_get_u64()?,
            commit_index: bytes.try_get_u64()?,
            previous: Position::decode(bytes)?,
            entries: Vec::new(),
        };
        let count = bytes.try_get_u32()? as usize;
        if count > MESSAGE_ENTRIES_MAX {
            return Err(DecodeError::TooLarge("entries"));
        }
        for _ in 0..count {
            let length = bytes.try_get_u32()? as usize;
            let entry = bytes.get(..length).ok_or(DecodeError::Truncated)?;
            let entry = if length > MESSAGE_PAYLOAD_BYTES {
                bytes.slice(..length)
            } else {
                Bytes::copy_from_slice(entry)
            };
            call.entries.push(LogEntry::decode(entry)?);
            bytes.advance(length);
        }
        Ok(call)
    }
}

/// The maximum length of an encoded message.
pub const MESSAGE_BYTES_MAX: usize = MESSAGE_PAYLOAD_BYTES + PAYLOAD_BYTES_MAX + (256 << 10);
/// A message gets no further entries when its payloads have reached this size, which is 1 MiB.
pub(super) const MESSAGE_PAYLOAD_BYTES: usize = 1 << 20;
/// The maximum number of entries in a message.
pub(super) const MESSAGE_ENTRIES_MAX: usize = 1_024;
/// The length of the number that precedes an entry.
const LENGTH_BYTES: usize = 4;

const PRE_VOTE_CALL: u8 = 1;
const PRE_VOTE_REPLY: u8 = 2;
const VOTE_CALL: u8 = 3;
const VOTE_GRANTED: u8 = 4;
const VOTE_DENIED: u8 = 5;
const APPEND_CALL: u8 = 6;
const APPEND_REPLY: u8 = 7;
