//! Measures how many requests a node has in flight at a shared pool while none is queued.
//!
//! The adaptive limit uses this as the normal demand of the node's tenants, which the load during a flood does not show.

/// The mean concurrency of the latest rounds in which no request has waited, in the node or in the backends.
#[derive(Debug, Default)]
pub(super) struct RestingLoad {
    concurrency: f64,
    /// The time that the mean covers.
    seconds: f64,
}

impl RestingLoad {
    /// Adds a round that has ended `seconds` after the one before.
    pub(super) fn learn(&mut self, concurrency: f64, seconds: f64) {
        if seconds > 0.0 {
            self.seconds = (self.seconds + seconds).min(MEMORY_SECONDS);
            self.concurrency += (concurrency - self.concurrency) * (seconds / self.seconds).min(1.0);
        }
    }

    /// Returns a limit that leaves room for this load beside a flood; `None` if the pool has hardly rested.
    pub(super) fn limit(&self) -> Option<f64> {
        (self.seconds >= SECONDS_MIN).then(|| (self.concurrency * HEADROOM).max(LIMIT_MIN))
    }
}

const MEMORY_SECONDS: f64 = 5.0;
/// A flood that is there from the first request looks like rest until its queue has formed.
const SECONDS_MIN: f64 = 2.0;
/// A flood of equal weight takes half of the limit, and the load varies within the other half.
const HEADROOM: f64 = 4.0;
const LIMIT_MIN: f64 = 8.0;
