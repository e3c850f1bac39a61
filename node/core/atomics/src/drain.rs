//! Whether the node is draining, and whether it still accepts new requests.

use crate::atomic::{AtomicU32, Ordering, fence};

/// The drain state of a node, which all workers read.
///
/// A worker first counts a relayed request ([`InFlight::try_enter`](super::InFlight::try_enter)) and
/// only then calls [`admits`](Self::admits), and releases the request if the result is `false`. With
/// this order, once [`close`](Self::close) has returned and the gauges' total was zero after it, no
/// request is being served and none will be.
#[derive(Debug)]
pub struct Drain {
    stage: AtomicU32,
}

impl Default for Drain {
    fn default() -> Self {
        Self::new()
    }
}

impl Drain {
    /// Creates the state of a node that is not draining.
    pub fn new() -> Self {
        Self { stage: AtomicU32::new(STAYING) }
    }

    /// Announces the drain, while requests are still admitted. Returns whether this call has changed the
    /// state.
    pub fn begin(&self) -> bool {
        self.stage.compare_exchange(STAYING, ANNOUNCED, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Cancels the drain. Returns whether this call has changed the state. Has no effect after
    /// [`close`](Self::close).
    pub fn end(&self) -> bool {
        self.stage.compare_exchange(ANNOUNCED, STAYING, Ordering::AcqRel, Ordering::Acquire).is_ok()
    }

    /// Stops admitting new requests.
    pub fn close(&self) {
        self.stage.store(CLOSED, Ordering::Release);
        // Together with the fence in `admits`: either the worker sees the stage, or the caller sees the
        // worker's request.
        fence(Ordering::SeqCst);
    }

    /// Marks the node as stopping, whether it has drained or not.
    pub fn finish(&self) {
        self.stage.store(FINISHED, Ordering::Release);
    }

    /// Returns whether a request that has just been counted may proceed.
    pub fn admits(&self) -> bool {
        fence(Ordering::SeqCst);
        self.stage.load(Ordering::Acquire) < CLOSED
    }

    /// Returns whether the node is stopping, in which case broken connections are intended.
    pub fn is_finished(&self) -> bool {
        self.stage.load(Ordering::Acquire) == FINISHED
    }

    /// Returns whether the node is draining, for reports.
    pub fn is_draining(&self) -> bool {
        self.stage.load(Ordering::Acquire) != STAYING
    }
}

const STAYING: u32 = 0;
const ANNOUNCED: u32 = 1;
const CLOSED: u32 = 2;
const FINISHED: u32 = 3;

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn drain_begins_and_ends_once() {
        let drain = Drain::new();
        assert!(drain.admits());
        assert!(!drain.end());
        assert!(drain.begin());
        assert!(!drain.begin());
        assert!(
            drain.is_draining() && drain.admits(),
            "the drain is announced, and requests are still served"
        );
        assert!(drain.end());
        assert!(!drain.is_draining());
    }

    #[test]
    fn closed_node_does_not_reopen() {
        let drain = Drain::new();
        assert!(drain.begin());
        drain.close();
        assert!(!drain.end() && !drain.begin());
        assert!(drain.is_draining() && !drain.admits() && !drain.is_finished());
        drain.finish();
        assert!(drain.is_draining() && !drain.admits() && drain.is_finished());
    }
}
