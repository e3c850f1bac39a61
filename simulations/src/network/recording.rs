//! Recording of datagrams: traffic counters by port, and a bounded list for comparing runs.

use std::net::SocketAddr;

use graticule_node_atomics::Moment;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RecordedDatagram {
    /// When it was sent, since the simulation began.
    pub left: Moment,
    /// When it reaches its host, or `None` if it is lost.
    pub arrives: Option<Moment>,
    /// The source address.
    pub from: SocketAddr,
    /// The destination address.
    pub to: SocketAddr,
    /// The length without IP and UDP headers.
    pub bytes: usize,
}

/// The amount of sent traffic.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SentTraffic {
    /// The number of datagrams.
    pub datagrams: u64,
    /// Their length in bytes, without IP and UDP headers.
    pub bytes: u64,
}

/// The datagrams of a simulation since the recording started, in the order of sending.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Recording {
    /// The first datagrams, at most a million.
    pub crossings: Vec<RecordedDatagram>,
    /// The number of datagrams sent after that limit was reached.
    pub missed: u64,
}

impl Recording {
    pub(crate) fn add(&mut self, crossing: RecordedDatagram) {
        if self.crossings.len() < CROSSINGS_MAX {
            self.crossings.push(crossing);
        } else {
            self.missed += 1;
        }
    }
}

/// Maximum number of datagrams in a recording.
const CROSSINGS_MAX: usize = 1_000_000;
