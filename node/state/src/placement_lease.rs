//! Tells workers until when they may serve requests for this region's primaries. After that time, the node may have missed a
//! failover, so such requests wait until the lease is renewed.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use graticule_node_atomics::Moment;

/// The time until which this node's placements count as current. The control runtime renews it. Workers compare it with the
/// clock, because a process that resumes after a stall sees requests before any timer has run. It never expires on a node
/// without a history.
#[derive(Debug)]
pub struct PlacementLease {
    expiry_micros: AtomicU64,
    was_used: AtomicBool,
}

impl PlacementLease {
    /// Returns whether a request for a primary of this region has to wait. If not, the newest snapshot is current.
    pub fn has_expired(&self, now: Moment) -> bool {
        // Most requests then write no memory that workers share.
        if !self.was_used.load(Ordering::Relaxed) {
            self.was_used.store(true, Ordering::Relaxed);
        }
        now.as_micros() >= self.expiry_micros.load(Ordering::Acquire)
    }

    /// With `None`, the lease ends at once.
    pub fn set_expiry(&self, expiry: Option<Moment>) {
        self.expiry_micros.store(expiry.map_or(0, Moment::as_micros), Ordering::Release);
    }

    /// Returns whether a request has needed the lease since the last call.
    pub fn take_use(&self) -> bool {
        self.was_used.swap(false, Ordering::Relaxed)
    }
}

impl Default for PlacementLease {
    fn default() -> Self {
        Self { expiry_micros: AtomicU64::new(u64::MAX), was_used: AtomicBool::new(false) }
    }
}
