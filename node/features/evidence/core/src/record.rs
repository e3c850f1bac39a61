//! The record that a node signs about a period. `docs/spec/evidence-format.md` specifies its fields.

use graticule_node_policy::policy::{Life, TenantId};
use serde::de::value::{Error, StrDeserializer};
use serde::{Deserialize, Serialize};

use crate::bytes::{Blob, Bytes, Digest, canonical, present, sha256};
use crate::period::Period;
use crate::stamp::{Interval, millis};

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
    /// Whether counts of this period were lost.
    pub lossy: bool,
    pub node: String,
    pub(crate) previous: Digest,
    pub(crate) release: String,
    /// The root of the Merkle tree that has a leaf for each tenant.
    pub(crate) root: Digest,
    pub run: u64,
    /// The digest of the list of the other nodes that this one saw alive in the period.
    pub(crate) seen: Digest,
    pub sequence: u64,
    /// What the node's clock showed when it signed.
    pub(crate) signed: u64,
    /// The earliest start of the chain's records so far.
    pub since: u64,
    pub start: u64,
    /// `None` in version 1.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub(crate) timing: Option<Timing>,
}

/// What version 2 adds to a record.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Timing {
    /// The milliseconds after `end`.
    pub(crate) end_ms: u16,
    pub(crate) epoch: u64,
    /// The end of the previous epoch, or 0.
    pub(crate) rewound_from: u64,
    /// The milliseconds after `start`.
    pub(crate) start_ms: u16,
}

/// The public key of a chain. It is written as 64 hexadecimal digits.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display,
)]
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

/// A record with its signature and certificates. A checkpoint has the latest one of each chain, so that an auditor notices if the
/// chain is rewritten later.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Head {
    pub record: Record,
    pub(crate) signature: Blob,
    pub(crate) certificates: Vec<Blob>,
}

/// One life of a tenant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, derive_more::Display)]
#[serde(deny_unknown_fields)]
#[display("{id} (life {life})")]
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

    pub fn is_version_2(&self) -> bool {
        self.timing.is_some()
    }

    /// Returns whether its node ends a record when it loses or meets a peer, and reports the peers of the record before
    /// a period.
    pub(crate) fn shows_contacts(&self) -> bool {
        !matches!(self.release.as_str(), "0.4.0" | "0.5.0")
    }

    /// Returns how often the time of the chain was set back. Within an epoch, times never decrease.
    pub fn epoch(&self) -> u64 {
        self.timing.map_or(0, |timing| timing.epoch)
    }

    /// Returns whether its times let it come before another record of its chain.
    pub(crate) fn can_precede(&self, later: &Self) -> bool {
        (self.epoch(), self.end) <= (later.epoch(), later.start)
    }

    pub(crate) fn is_continued_by(&self, next: &Self) -> bool {
        self.ending == Ending::Continued && self.end == next.start
    }

    /// Returns whether the time before the next record skips the instant from which the chain was rewound. Then the clock
    /// may have been wrong after the rewind, and not before it.
    pub(crate) fn is_undone_by(&self, next: &Self) -> bool {
        self.timing.is_some_and(|timing| self.end < timing.rewound_from && timing.rewound_from <= next.start)
    }

    /// Returns how far it is ahead of the clock that has signed it, or 0 within the tolerance. In version 1 that clock is
    /// not the fleet's, and after a crash it is that of another process.
    pub(crate) fn lead_s(&self) -> u64 {
        let lead_s = self.end.saturating_sub(self.signed);
        if self.is_version_2() && self.ending != Ending::Crash && lead_s > CLOCK_TOLERANCE_S {
            lead_s
        } else {
            0
        }
    }

    pub(crate) fn interval(&self) -> Interval {
        let Timing { start_ms, end_ms, .. } = self.timing.unwrap_or_default();
        let time_ms = |time_s, fraction_ms: u16| millis(time_s).saturating_add(fraction_ms.min(999).into());
        Interval { first_ms: time_ms(self.start, start_ms), last_ms: time_ms(self.end, end_ms) }
    }

    pub(crate) fn signed_bytes(&self) -> Vec<u8> {
        [RECORD_PREFIXES[usize::from(self.is_version_2())], &canonical(self)].concat()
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

impl Subject {
    pub fn new(id: &TenantId, life: &Life) -> Self {
        Self { id: id.to_string(), life: life.to_string() }
    }

    /// Returns the input of the keyed hash. It changes daily, so that nobody can follow a neighbour for longer.
    pub(crate) fn position_input(&self, day: u64) -> Vec<u8> {
        format!("graticule evidence position 1\n{day}\n{}\n{}", self.id, self.life).into_bytes()
    }
}

/// The node's key also signs handshakes of TLS 1.3, whose signed bytes begin with spaces.
const RECORD_PREFIXES: [&[u8]; 2] = [b"graticule evidence record 1\n", b"graticule evidence record 2\n"];
/// How far a chain may be ahead of its node's clock.
pub const CLOCK_TOLERANCE_S: u64 = 60;
pub(crate) const DAY_S: u64 = 86_400;
