//! What a node signs about a period.

use std::fmt;

use graticule_node_policy::policy::{Life, TenantId};
use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize};

use crate::bytes::{Blob, Bytes, Digest, canonical, sha256};
use crate::period::Period;

/// One link of a node's chain. Times are seconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Record {
    pub(crate) certificates: Digest,
    /// The public key for the positions of leaves, which also identifies the chain.
    pub(crate) chain: Bytes<32>,
    pub(crate) country: String,
    pub end: u64,
    pub ending: Ending,
    pub(crate) fleet: String,
    /// The number of tenants of which the node has handled anything.
    pub leaves: u64,
    pub lossy: bool,
    pub node: String,
    pub(crate) previous: Digest,
    pub(crate) release: String,
    pub(crate) root: Digest,
    pub run: u64,
    pub(crate) seen: Digest,
    pub sequence: u64,
    pub(crate) signed: u64,
    /// The start of the chain's first record.
    pub since: u64,
    pub start: u64,
}

/// The public key of a chain. It is written as 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ChainId(Bytes<32>);

/// Why a record ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Ending {
    /// The next record begins at once.
    Continued,
    /// The node has stopped in order, and handles nothing before the next record.
    Stop,
    /// The node has crashed, and has signed what it had saved at its next start.
    Crash,
}

/// A run of another node that was seen alive.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sighting {
    pub node: String,
    /// Its generation in gossip.
    pub run: u64,
}

/// The latest record of a chain, which a checkpoint holds the node to.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Head {
    pub record: Record,
    pub(crate) signature: Blob,
    pub(crate) certificates: Vec<Blob>,
}

/// One life of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Subject {
    pub id: String,
    pub life: String,
}

/// What the leaves of a tree are sorted by. Only the node can compute it, so nobody can search for collisions.
pub(crate) type Position = Bytes<16>;

impl Record {
    pub fn chain_id(&self) -> ChainId {
        ChainId(self.chain)
    }

    pub(crate) fn signed_bytes(&self) -> Vec<u8> {
        [RECORD_PREFIX, &canonical(self)].concat()
    }

    pub(crate) fn hash(&self) -> Digest {
        sha256(&[&self.signed_bytes()])
    }

    /// Returns whether its counts belong to a period. A record without length belongs to the second that it starts in.
    pub(crate) fn is_in(&self, period: Period) -> bool {
        self.start < period.to && (self.end > period.from || self.start >= period.from)
    }

    pub(crate) fn day(&self) -> u64 {
        self.start / DAY_S
    }
}

impl ChainId {
    pub fn parse(text: &str) -> Option<Self> {
        Self::deserialize(StrDeserializer::<Error>::new(text)).ok()
    }
}

impl fmt::Display for ChainId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl Subject {
    pub fn new(id: &TenantId, life: &Life) -> Self {
        Self { id: id.to_string(), life: life.to_string() }
    }

    /// Returns the input of the keyed hash. It changes daily, so that nobody can follow a neighbour for longer.
    pub(crate) fn position_input(&self, day: u64) -> Vec<u8> {
        format!("graticule evidence position 1\n{day}\n{}\n{}", self.id, self.life).into_bytes()
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (life {})", self.id, self.life)
    }
}

/// The node's key also signs handshakes of TLS 1.3, whose signed bytes begin with spaces.
const RECORD_PREFIX: &[u8] = b"graticule evidence record 1\n";
pub(crate) const DAY_S: u64 = 86_400;
