//! Exponential back-off: how long to wait after consecutive failures.

use std::time::Duration;

/// Delays that double from a minimum up to a maximum.
///
/// It counts failures with [`next_delay`](Self::next_delay). Those who store a count or a delay themselves use
/// [`delay`](Self::delay) or [`after`](Self::after).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    failures: u32,
}

impl Backoff {
    /// If `max` is below `min`, every delay is `max`.
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, failures: 0 }
    }

    /// Counts a failure, and returns the delay after it.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.failures);
        self.failures = self.failures.saturating_add(1);
        delay
    }

    pub fn reset(&mut self) {
        self.failures = 0;
    }

    /// Returns whether no failure has been counted.
    pub fn is_reset(&self) -> bool {
        self.failures == 0
    }

    /// Returns the delay after a failure that follows `earlier_failures` others.
    pub fn delay(&self, earlier_failures: u32) -> Duration {
        self.min.saturating_mul(2_u32.saturating_pow(earlier_failures)).min(self.max)
    }

    /// Returns the delay that follows `previous`, or the first one.
    pub fn after(&self, previous: Option<Duration>) -> Duration {
        previous.map_or(self.min, |previous| previous.saturating_mul(2)).min(self.max)
    }
}

/// Returns between half and all of `delay`, so that those who failed together do not retry together. `random` is
/// uniform over all values.
pub fn jitter(delay: Duration, random: u32) -> Duration {
    let half = delay / 2;
    half.saturating_add(half.mul_f64(f64::from(random) / f64::from(u32::MAX)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(4));

    #[test]
    fn delay_doubles_up_to_its_limit_until_it_is_reset() {
        let mut backoff = BACKOFF;
        let delays: Vec<_> = (0..100).map(|_| backoff.next_delay().as_millis()).collect();
        assert_eq!(delays[..4], [250, 500, 1_000, 2_000]);
        assert_eq!(delays[4..], [4_000; 96]);
        assert!(!backoff.is_reset());
        backoff.reset();
        assert!(backoff.is_reset());
        assert_eq!(backoff.next_delay().as_millis(), 250);
    }

    #[test]
    fn jitter_spans_the_upper_half() {
        let delays = [0, 1 << 31, u32::MAX].map(|random| jitter(Duration::from_secs(4), random).as_millis());
        assert_eq!(delays, [2_000, 3_000, 4_000]);
    }

    #[test]
    fn extremes_do_not_overflow() {
        let longest = Backoff::new(Duration::MAX, Duration::MAX).delay(u32::MAX);
        assert!(jitter(longest, u32::MAX) > Duration::MAX / 2);
        assert_eq!(BACKOFF.after(Some(longest)), Duration::from_secs(4));
    }

    proptest! {
        #[test]
        fn counting_and_doubling_agree(min_ms in 0_u64..10_000, max_ms in 0_u64..100_000_000) {
            let mut backoff = Backoff::new(Duration::from_millis(min_ms), Duration::from_millis(max_ms));
            let mut previous = None;
            for _ in 0..70 {
                previous = Some(backoff.after(previous));
                prop_assert_eq!(Some(backoff.next_delay()), previous);
            }
        }
    }
}
