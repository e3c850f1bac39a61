//! The announcement that a node publishes about itself by gossip.

use std::net::SocketAddr;

use crate::{NodeName, RegionName};

mod refused;
mod values;

pub use refused::RefusedDocuments;
pub use values::{VALUE_BYTES_MAX, VALUES_MAX};

/// Identifies one start of a node: Unix time in milliseconds, and higher than that of any earlier start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(pub u64);

/// The addresses of a node's QUIC endpoints: control on `base`, worker `i` on the port `base + 1 + i`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct MeshAddress {
    /// Address and UDP port of the control endpoint.
    pub base: SocketAddr,
    /// The number of workers, each of which has its own port; 1 to [`MeshAddress::WORKERS_MAX`].
    pub workers: u16,
}

impl MeshAddress {
    /// The maximum number of workers of a node.
    pub const WORKERS_MAX: u16 = 256;

    /// Returns the address if it can be dialled: a unicast address with a valid port for every endpoint.
    pub fn dialable(base: SocketAddr, workers: u16) -> Option<Self> {
        let one_host = !base.ip().is_unspecified() && !base.ip().is_multicast();
        let ports = base.port() > 0 && base.port().checked_add(workers).is_some();
        let legal = one_host && ports && (1..=Self::WORKERS_MAX).contains(&workers);
        legal.then_some(Self { base, workers })
    }

    /// Returns the address of worker `worker`, counted from 0; `None` if there is no such worker.
    pub fn worker(self, worker: u16) -> Option<SocketAddr> {
        if worker >= self.workers {
            return None;
        }
        let port = self.base.port().checked_add(1)?.checked_add(worker)?;
        Some(SocketAddr::new(self.base.ip(), port))
    }
}

/// Self-reported data about a node. Other nodes cannot verify it: they use it to find and display nodes,
/// never to route.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts, each a word in gossip")]
pub struct Announcement {
    /// Its name. If the sender announces itself, the carrier has compared the name with the sender's
    /// certificate.
    pub node: NodeName,
    /// The region in its certificate.
    pub region: RegionName,
    /// The start of the node that the announcement describes.
    pub generation: Generation,
    /// The address to dial.
    pub mesh: MeshAddress,
    /// The version of its software, at most 32 bytes.
    pub software: String,
    /// The version of its active fleet document.
    pub fleet_version: u64,
    /// The digest of all its active documents (hex), at most 64 bytes.
    pub policy_digest: String,
    /// Whether it is draining and should not receive new requests.
    pub draining: bool,
    /// Documents on the node's disk that it refuses to apply.
    pub refused: RefusedDocuments,
    /// The latest format of documents that it can read; 0 if that is not known.
    pub document_format: u32,
    /// Whether it can order certificates: it reaches a CA, and has copied those of its peers.
    pub orders_certificates: bool,
    /// Whether its operator has configured tokens for its admin API.
    pub has_tokens: bool,
    /// Whether it exchanges reports about the buckets of rate limits.
    pub shares_buckets: bool,
    /// Whether it holds copies of the usage, calls and evidence of other nodes.
    pub keeps_copies: bool,
    /// Whether it has found that other nodes cannot dial it. Its address may then be a private one that others have too.
    pub is_dial_only: bool,
}

impl Announcement {
    /// Creates the announcement of a node without documents, which is not draining.
    pub fn new(node: NodeName, region: RegionName, generation: Generation, mesh: MeshAddress) -> Self {
        Self {
            node,
            region,
            generation,
            mesh,
            software: String::new(),
            fleet_version: 0,
            policy_digest: String::new(),
            draining: false,
            refused: RefusedDocuments::default(),
            document_format: 0,
            orders_certificates: false,
            has_tokens: false,
            shares_buckets: false,
            keeps_copies: false,
            is_dial_only: false,
        }
    }
}

/// An error in a received set of values.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AnnouncementError {
    /// A required value is missing.
    #[error("the announcement lacks `{0}`")]
    Missing(&'static str),
    /// A value is malformed or exceeds its limit.
    #[error("the announcement's `{0}` is not of its form")]
    Malformed(&'static str),
}
