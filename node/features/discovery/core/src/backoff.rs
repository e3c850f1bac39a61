//! The pauses between failed queries.

use std::time::Duration;

/// Counts consecutive failures.
#[derive(Debug, Default)]
pub struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Returns whether no failure has been counted.
    pub fn is_reset(&self) -> bool {
        self.failures == 0
    }

    /// Counts a failure, and returns the pause after it. `random` keeps nodes from returning all at once.
    pub fn pause(&mut self, random: u32) -> Duration {
        let longest = PAUSE_MIN.saturating_mul(2_u32.saturating_pow(self.failures)).min(PAUSE_MAX);
        self.failures = self.failures.saturating_add(1);
        longest.mul_f64(1.0 - f64::from(random) / f64::from(u32::MAX) / 2.0)
    }
}

const PAUSE_MIN: Duration = Duration::from_millis(250);
/// Short, because pods come and go as soon as their registry is back.
const PAUSE_MAX: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pause_doubles_up_to_its_limit() {
        let mut backoff = Backoff::default();
        let pauses: Vec<_> = (0..100).map(|_| backoff.pause(0).as_millis()).collect();
        assert_eq!(pauses[..6], [250, 500, 1_000, 2_000, 4_000, 4_000]);
        assert_eq!(backoff.pause(u32::MAX), Duration::from_secs(2));
    }
}
