//! Counters of gossip messages.

use std::sync::atomic::{AtomicU64, Ordering};

/// A snapshot of the counters since the start of gossip.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters<T = u64> {
    /// Messages passed to the carrier.
    pub sent: T,
    /// The total size of sent messages.
    pub sent_bytes: T,
    /// Messages received from the carrier, including those that were dropped or rejected.
    pub received: T,
    /// The total size of received messages.
    pub received_bytes: T,
    /// Messages dropped because a queue was full, in either direction.
    pub dropped: T,
    /// Messages that could not be encoded or decoded.
    pub malformed: T,
    /// Messages of another mesh, or above a peer's limit for an interval.
    pub refused: T,
    /// Restarts of chitchat.
    pub restarts: T,
    /// Announcements rejected from the latest view: malformed, or contradicted by a certificate.
    pub members_rejected: T,
}

/// The live counters behind [`Counters`].
pub(crate) type GossipCounters = Counters<Count>;

impl GossipCounters {
    pub(crate) fn counters(&self) -> Counters {
        Counters {
            sent: self.sent.get(),
            sent_bytes: self.sent_bytes.get(),
            received: self.received.get(),
            received_bytes: self.received_bytes.get(),
            dropped: self.dropped.get(),
            malformed: self.malformed.get(),
            refused: self.refused.get(),
            restarts: self.restarts.get(),
            members_rejected: self.members_rejected.get(),
        }
    }
}

/// A counter. Relaxed ordering is enough, because no decision depends on it.
#[derive(Debug, Default)]
pub(crate) struct Count(AtomicU64);

impl Count {
    pub(crate) fn one(&self) {
        self.add(1);
    }

    pub(crate) fn add(&self, more: usize) {
        self.0.fetch_add(more as u64, Ordering::Relaxed);
    }

    pub(crate) fn set(&self, to: usize) {
        self.0.store(to as u64, Ordering::Relaxed);
    }

    fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
