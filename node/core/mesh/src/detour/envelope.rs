//! The header of a datagram on a detour, and the keys that prove that a member of the mesh has written it.

use std::fmt;
use std::hash::Hasher;

use graticule_gossip_core::NodeName;
use siphasher::sip::SipHasher13;

/// Stands for a node in envelopes and echoes. Every node computes the same one from the name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct NodeId(pub(super) u32);

impl NodeId {
    pub fn of(node: &NodeName) -> Self {
        Self(SipHasher13::new().hash(node.as_str().as_bytes()) as u32)
    }
}

/// The secret that the two ends of a control tunnel derive from its TLS session.
#[derive(Clone, PartialEq, Eq)]
pub struct HopKey {
    /// Tells the receiver which of the keys of several tunnels to use.
    hint: u8,
    secret: [u8; 16],
}

impl HopKey {
    /// The label for the TLS exporter.
    pub const LABEL: &[u8] = b"EXPERIMENTAL graticule detour";

    pub fn new([hint, secret @ ..]: [u8; 17]) -> Self {
        Self { hint, secret }
    }

    fn tag(&self, fields: &[u8], payload: &[u8]) -> [u8; TAG_BYTES] {
        let mut hasher = SipHasher13::new_with_key(&self.secret);
        hasher.write(fields);
        hasher.write(payload);
        hasher.finish().to_be_bytes()
    }
}

impl fmt::Debug for HopKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HopKey")
    }
}

/// Which half of a detour a datagram is on. A greeting has only one leg.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Leg {
    ToForwarder { destination: NodeId },
    FromForwarder { forwarder: NodeId },
    Greeting { destination: NodeId },
}

/// The header. Endpoints are numbered like their ports: 0 is for control, and the workers follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Envelope {
    pub(super) leg: Leg,
    pub(super) source: NodeId,
    pub(super) source_endpoint: u8,
    pub(super) destination_endpoint: u8,
}

impl Envelope {
    /// Appends the header and `payload` to `out`.
    pub(super) fn seal(&self, key: &HopKey, payload: &[u8], out: &mut Vec<u8>) {
        let (kind, other) = match self.leg {
            Leg::ToForwarder { destination } => (TO_FORWARDER, destination),
            Leg::FromForwarder { forwarder } => (FROM_FORWARDER, forwarder),
            Leg::Greeting { destination } => (GREETING, destination),
        };
        let start = out.len();
        out.extend_from_slice(&[kind, key.hint, self.source_endpoint, self.destination_endpoint]);
        out.extend_from_slice(&self.source.0.to_be_bytes());
        out.extend_from_slice(&other.0.to_be_bytes());
        let tag = key.tag(&out[start..], payload);
        out.extend_from_slice(&tag);
        out.extend_from_slice(payload);
    }

    /// Returns the header and the payload if the last hop has sealed them with one of the keys that `keys_of` has for it.
    pub(super) fn open<'d, 'k>(
        datagram: &'d [u8],
        keys_of: impl FnOnce(NodeId) -> &'k [HopKey],
    ) -> Option<(Self, &'d [u8])> {
        let (fields, rest) = datagram.split_first_chunk::<FIELDS_BYTES>()?;
        let (tag, payload) = rest.split_first_chunk::<TAG_BYTES>()?;
        let [kind, hint, source_endpoint, destination_endpoint, ids @ ..] = *fields;
        let ids = u64::from_be_bytes(ids);
        let source = NodeId((ids >> 32) as u32);
        let other = NodeId(ids as u32);
        let (leg, sender) = match kind {
            TO_FORWARDER => (Leg::ToForwarder { destination: other }, source),
            FROM_FORWARDER => (Leg::FromForwarder { forwarder: other }, other),
            GREETING => (Leg::Greeting { destination: other }, source),
            _ => return None,
        };
        // Compared as numbers, which takes the same time for any difference.
        let tag = u64::from_be_bytes(*tag);
        let has_sealed =
            |key: &HopKey| key.hint == hint && u64::from_be_bytes(key.tag(fields, payload)) == tag;
        let envelope = Self { leg, source, source_endpoint, destination_endpoint };
        keys_of(sender).iter().any(has_sealed).then_some((envelope, payload))
    }
}

/// Returns whether a datagram is for QUIC, and neither an envelope nor an echo. QUIC sets one of the first two bits, because
/// endpoints do not permit their peers to grease the second.
#[inline]
pub fn is_quic(datagram: &[u8]) -> bool {
    datagram.first().is_some_and(|first| *first >= 0x40)
}

/// The size of the header. With it, the largest datagram of QUIC still fits into an IPv4 packet of 1,500 bytes.
pub const ENVELOPE_BYTES: usize = FIELDS_BYTES + TAG_BYTES;
const FIELDS_BYTES: usize = 12;
const TAG_BYTES: usize = 8;
const TO_FORWARDER: u8 = 1;
const FROM_FORWARDER: u8 = 2;
/// Echoes and halves have the numbers in between.
const GREETING: u8 = 8;
