//! Adapts the timeout of a request for leases to the measured response times. A grant takes a round trip to the leader, and
//! another from there to a majority. Safety does not depend on the result.

use std::time::Duration;

use crate::lease::ANSWER_TIMEOUT;

#[derive(Debug, Default)]
pub(super) struct Patience {
    /// How long the next answer with leases will probably take.
    expected: Duration,
    /// The number of asks that have timed out since the last leases.
    timeouts: u32,
}

impl Patience {
    /// Returns how long to wait for the answer to an ask.
    pub(super) fn timeout(&self) -> Duration {
        // The loss of a leader explains one timeout. More may mean that round trips have become longer.
        self.usual_timeout().max(ANSWER_TIMEOUT * self.timeouts).min(TIMEOUT_MAX)
    }

    /// Returns how much earlier than with short round trips a lease has to be renewed.
    pub(super) fn lead_time(&self) -> Duration {
        self.usual_timeout().saturating_sub(ANSWER_TIMEOUT)
    }

    fn usual_timeout(&self) -> Duration {
        (self.expected * 2).clamp(ANSWER_TIMEOUT, TIMEOUT_MAX)
    }

    pub(super) fn record_leases(&mut self, elapsed: Duration) {
        *self = Self { expected: elapsed, timeouts: 0 };
    }

    /// Takes the time of an answer that a voter has sent without asking others.
    pub(super) fn record_round_trip(&mut self, elapsed: Duration) {
        self.expected = self.expected.max(elapsed * 2);
    }

    pub(super) fn record_timeout(&mut self) {
        self.timeouts = self.timeouts.saturating_add(1);
    }
}

/// A lease runs from its ask, so little would be left of one that arrives later.
const TIMEOUT_MAX: Duration = Duration::from_secs(3);
