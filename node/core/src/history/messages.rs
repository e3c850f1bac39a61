//! What nodes say to each other about the history.

use bytes::Bytes;
use graticule_gossip_core::NodeName;
use minicbor::{Decode, Encode};

use super::catalogue::CatalogueUpdate;
use super::entry::Entry;
use super::rollout::ChangeReport;
use super::signature::Contents;
use crate::codec;

/// A message without a response.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Notice {
    /// A message between voters.
    #[n(0)]
    Vote {
        /// The sender's random number.
        #[n(0)]
        from: u64,
        /// That of the recipient.
        #[n(1)]
        to: u64,
        /// The message.
        #[cbor(n(2), with = "codec::bytes")]
        message: Bytes,
    },
    /// How much of the history the sender has.
    #[n(1)]
    Progress(#[n(0)] Progress),
}

/// How much of the history a node has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Progress {
    /// How often it was recovered.
    #[n(0)]
    pub recoveries: u64,
    /// The index of the last entry that the node has applied.
    #[n(1)]
    pub index: u64,
    /// Whether the recipient is a voter that cannot get what it lacks from the log any more.
    #[n(2)]
    pub is_needed: bool,
    /// The name of the leader, if the sender is a voter and sees one.
    #[n(3)]
    pub leader: Option<String>,
    /// The random number that identifies the history.
    #[n(4)]
    pub history: u64,
    /// The names of the voters that do not respond, if the sender is the leader.
    #[n(5)]
    pub silent_voters: Option<Vec<String>>,
}

/// A request.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Request {
    /// Returns the records that were modified after the entry at this index.
    #[n(0)]
    Since(#[n(0)] u64),
    /// Appends an entry, if the recipient is the leader.
    #[n(1)]
    Submit(#[n(0)] Entry),
    /// Returns the random number by which the recipient can become a voter.
    #[n(2)]
    Identify,
    /// Returns what the recipient knows about the rollout of this change.
    #[n(4)]
    Report(#[n(0)] u64),
    /// Makes a node a voter, or ends that, if the recipient is the leader.
    #[n(3)]
    SetVoter {
        /// The name of the node.
        #[cbor(n(0), with = "codec::text")]
        node: NodeName,
        /// Whether it is to be a voter.
        #[n(1)]
        is_voter: bool,
    },
}

/// The response to a request.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub enum Response {
    /// Records.
    #[n(0)]
    Update {
        /// The records.
        #[n(0)]
        update: CatalogueUpdate,
        /// The position and voters at the index of these records, for a voter that continues from there.
        #[n(1)]
        snapshot: Option<Contents>,
    },
    /// The index of the entry, which is committed and has taken effect.
    #[n(1)]
    Submitted(#[n(0)] u64),
    /// The random number.
    #[n(2)]
    Identity(#[n(0)] u64),
    /// The report about a change.
    #[n(4)]
    Report(#[n(0)] ChangeReport),
    /// The request was refused.
    #[n(3)]
    Refused(#[n(0)] SubmitError),
}

/// The reason why a request was refused.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode, thiserror::Error)]
pub enum SubmitError {
    /// Another node has to decide.
    #[n(0)]
    #[error("this node does not lead the history")]
    NotLeader {
        /// The name of the leader, if the node knows it.
        #[n(0)]
        leader: Option<String>,
    },
    /// The request is invalid or comes too late.
    #[n(1)]
    #[error("{0}")]
    Rejected(#[n(0)] String),
    /// There is no majority of voters, or no answer in time. The entry may still take effect.
    #[n(2)]
    #[error("{0}")]
    Unavailable(#[n(0)] String),
}

macro_rules! encoded {
    ($($message:ty),+) => {$(
        impl $message {
            /// Encodes the message.
            pub fn encode(&self) -> Vec<u8> {
                codec::encode(self)
            }

            /// Decodes a message.
            pub fn decode(bytes: &[u8]) -> Result<Self, String> {
                codec::decode(bytes)
            }
        }
    )+};
}

encoded!(Notice, Request, Response);
