//! The state of request slots that all workers share: which clients hold them, in which pools requests
//! wait for one, and how many requests were evicted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_atomics::SlotWaiters;

use super::SlotHolders;

/// The part of a node's request slots that its workers share.
#[derive(Debug)]
pub struct SharedSlots {
    /// The number of slots that each client holds.
    pub holders: Arc<SlotHolders>,
    /// The pools in which requests wait for a slot that another worker may free.
    pub waiters: Arc<SlotWaiters>,
    /// The number of evicted requests.
    pub evictions: EvictionCounts,
}

/// What an evicted request was waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stalled {
    /// The rest of the request's body.
    Upload,
    /// The client to read the response.
    Response,
    /// Data from either side.
    Idle,
}

/// Counts evicted requests by what they were waiting for.
#[derive(Debug, Default)]
pub struct EvictionCounts([AtomicU64; STALLED.len()]);

impl SharedSlots {
    /// Creates the state for `workers` workers.
    pub fn new(workers: usize) -> Self {
        let waiters = Arc::default();
        let evictions = EvictionCounts::default();
        Self { holders: SlotHolders::new(workers), waiters, evictions }
    }
}

impl EvictionCounts {
    /// Counts one evicted request.
    #[inline]
    pub fn count(&self, stalled: Stalled) {
        self.0[stalled as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of evicted requests for each label.
    pub fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> {
        STALLED.into_iter().zip(self.0.iter().map(|count| count.load(Ordering::Relaxed)))
    }
}

/// The labels of [`Stalled`], in the order of its variants.
const STALLED: [&str; 3] = ["upload", "answer", "idle"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictions_are_counted_by_what_requests_waited_for() {
        let slots = SharedSlots::new(1);
        for stalled in [Stalled::Response, Stalled::Idle, Stalled::Response] {
            slots.evictions.count(stalled);
        }
        assert_eq!(slots.evictions.counts().collect::<Vec<_>>(), [("upload", 0), ("answer", 2), ("idle", 1)]);
    }
}
