//! The pause before a retry.

use std::time::Duration;

use graticule_node_base::backoff::Backoff;
use graticule_node_policy::policy::RetryRule;

use crate::pool::scale;

/// A random pause, so that requests that failed together are not retried together.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pause {
    longest: Duration,
}

impl Pause {
    /// Returns the pause before the retry that follows `retries` others. The longest pause is that of
    /// the rule, doubled with each retry up to ten times that of the rule.
    pub(super) fn before_retry(rule: &RetryRule, retries: u8) -> Self {
        Self { longest: Backoff::new(rule.backoff, rule.backoff.saturating_mul(10)).delay(retries.into()) }
    }

    /// Returns how long to wait. `random` is uniform over all values.
    pub fn draw(self, random: u32) -> Duration {
        let micros = u32::try_from(self.longest.as_micros()).unwrap_or(u32::MAX);
        Duration::from_micros(scale(random, micros).0.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const RULE: RetryRule = RetryRule { retries_max: 2, backoff: Duration::from_millis(25) };

    #[test]
    fn pauses_grow_to_ten_times_the_first() {
        let longest = |retries| Pause::before_retry(&RULE, retries).draw(u32::MAX).as_millis();
        assert_eq!([0, 1, 2, 3, 4, 50].map(longest), [24, 49, 99, 199, 249, 249]);
    }

    proptest! {
        #[test]
        fn pauses_are_random_up_to_the_longest(random: u32, retries in 0u8..10) {
            let pause = Pause::before_retry(&RULE, retries);
            prop_assert!(pause.draw(random) < Duration::from_millis(250));
            prop_assert_eq!(pause.draw(0), Duration::ZERO);
        }
    }
}
