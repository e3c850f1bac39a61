//! Detours: the tunnels between two nodes pass through a third one if their direct path is broken, slow or lossy.
//!
//! A detour is below QUIC. The sender puts each encrypted datagram into an envelope, the forwarder passes it on, and the
//! receiver hands it to QUIC as if it had come directly. So tunnels and their streams continue when the path changes.
//! The way to a [dial-only peer](DialOnlyPeers) is at the same level.

mod dial_only;
mod echo;
mod envelope;
mod halves;
mod path_record;
mod records;
mod routes;
mod selector;
mod worker_checks;

pub use dial_only::{DialOnlyPeers, Greeting, Mapping, is_alias};
pub use echo::{Echo, EchoKind};
pub use envelope::{ENVELOPE_BYTES, HopKey, NodeId, is_quic};
pub use halves::{Halves, WHOLE_BYTES_MIN, split};
pub use records::Forwarder;
pub use routes::{Arrival, Hop, Neighbour, Routes};
pub use selector::{PathSelector, Ping, Standing};

use std::time::Duration;

use graticule_gossip_core::NodeName;

/// The detour that the tunnels to a peer take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Detour {
    /// The node in between.
    pub via: NodeName,
    pub cause: DetourCause,
    /// The round trip when the detour was selected.
    pub rtt: Duration,
}

/// What is wrong with the direct path.
/// `into_str` returns the label for logs and the admin API. Labels are stable across versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[repr(u8)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum DetourCause {
    /// Tunnels do not pass in at least one direction.
    Broken = 1,
    Slow = 2,
    Lossy = 3,
    /// Both nodes are dial-only, so there is none. This is no fault, and it is sent as `Broken`.
    DialOnly = 4,
}

impl DetourCause {
    /// The causes that nodes tell each other.
    pub const ALL: [Self; 3] = [Self::Broken, Self::Slow, Self::Lossy];
}
