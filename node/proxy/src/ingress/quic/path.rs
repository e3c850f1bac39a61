//! Decides which address a client has proven to have.
//!
//! The library sends to a new address as soon as one packet comes from it, and anyone can forge that. It does not report
//! the result of its challenge, but repeats the challenge in every packet until it has the answer. So a PING that leaves
//! without one shows that the path is validated (RFC 9000, section 8.2).

use std::net::IpAddr;

use quinn_proto::{Connection, ConnectionStats};

#[derive(Debug)]
pub(super) struct ClientPath {
    proven: IpAddr,
    /// The number of answers to challenges that have been followed by a PING.
    answers: u64,
}

/// Counts of the frames that a connection has sent.
#[derive(Debug, Clone, Copy)]
pub(super) struct SentFrames {
    pings: u64,
    challenges: u64,
}

impl ClientPath {
    /// `address` is that of the handshake.
    pub(super) fn new(address: IpAddr) -> Self {
        Self { proven: address, answers: 0 }
    }

    pub(super) fn proven(&self) -> IpAddr {
        self.proven
    }

    /// Returns whether the client's packets come from an address that it has not proven.
    pub(super) fn is_moving(&self, connection: &Connection) -> bool {
        connection.remote_address().ip() != self.proven
    }

    /// Prepares the next transmission to a client that is moving.
    pub(super) fn before_transmit(&mut self, connection: &mut Connection) -> SentFrames {
        let stats = connection.stats();
        if std::mem::replace(&mut self.answers, stats.frame_rx.path_response) != self.answers {
            connection.ping();
        }
        SentFrames::of(&stats)
    }

    /// Returns whether the transmission has shown that the client has its new address.
    pub(super) fn after_transmit(&mut self, connection: &Connection, before: SentFrames) -> bool {
        let after = SentFrames::of(&connection.stats());
        let is_validated = after.pings > before.pings && after.challenges == before.challenges;
        if is_validated {
            self.proven = connection.remote_address().ip();
        }
        is_validated
    }
}

impl SentFrames {
    fn of(stats: &ConnectionStats) -> Self {
        // Probes of the MTU are PINGs that never have a challenge.
        let pings = stats.frame_tx.ping.saturating_sub(stats.path.sent_plpmtud_probes);
        Self { pings, challenges: stats.frame_tx.path_challenge }
    }
}
