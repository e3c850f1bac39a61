//! A node's part of the bucket of a strict budget.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use graticule_node_atomics::TokenBucket;

use super::meter::Enforcement;

/// A bucket that fills as the node's lease says.
#[derive(Debug)]
pub struct LeasedBucket {
    pub bucket: TokenBucket,
    enforcement: AtomicU32,
    /// The bits of an `f32`.
    share: AtomicU32,
}

impl Default for LeasedBucket {
    /// Rule 11 of the leases: the bucket is empty after a start.
    fn default() -> Self {
        Self {
            bucket: TokenBucket::with_tokens(0),
            enforcement: AtomicU32::new(Enforcement::NoLease as u32),
            share: AtomicU32::default(),
        }
    }
}

impl LeasedBucket {
    /// Sets how the node enforces the budget, and its part of the rate, from 0 to 1.
    pub fn publish(&self, enforcement: Enforcement, share: f32) {
        self.enforcement.store(enforcement as u32, Relaxed);
        self.share.store(share.to_bits(), Relaxed);
    }

    pub(super) fn enforcement(&self) -> Enforcement {
        Enforcement::ALL.get(self.enforcement.load(Relaxed) as usize).copied().unwrap_or_default()
    }

    pub(super) fn share(&self) -> f32 {
        f32::from_bits(self.share.load(Relaxed))
    }
}
