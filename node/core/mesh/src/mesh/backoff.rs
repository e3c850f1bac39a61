//! Jittered exponential backoff between attempts to dial a peer.

use std::time::Duration;

/// The delays between attempts to dial a peer. They start at 100 ms and double up to 10 s.
///
/// Each delay is drawn from the upper half of its range, so that peers that failed together are not
/// dialled together.
#[derive(Debug, Clone, Copy, Default)]
pub struct Backoff {
    failures: u32,
}

impl Backoff {
    /// Returns the delay after a failed attempt or a lost connection. `random` is uniform over all
    /// values.
    pub fn next(&mut self, random: u32) -> Duration {
        let ceiling = DELAY_MIN.saturating_mul(2 << self.failures.min(DOUBLINGS_MAX)).min(DELAY_MAX);
        self.failures = self.failures.saturating_add(1);
        let half = ceiling / 2;
        half + half.mul_f64(f64::from(random) / f64::from(u32::MAX))
    }

    /// Handles the end of a connection that lasted for `lifetime`. Only a long connection resets the delay.
    /// Otherwise, a peer that crashes after accepting, or that rejects this node after the handshake,
    /// would be dialled in a tight loop.
    pub fn ended(&mut self, lifetime: Duration) {
        if lifetime >= STABLE_CONNECTION_MIN {
            self.failures = 0;
        }
    }
}

const DELAY_MIN: Duration = Duration::from_millis(100);
const DELAY_MAX: Duration = Duration::from_secs(10);
const DOUBLINGS_MAX: u32 = 16;
/// Longer than a rejected handshake, and than a dead connection takes to reach its idle timeout.
const STABLE_CONNECTION_MIN: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn delay_ranges_double_up_to_limit() {
        let lowest: Vec<_> = delays(0).into_iter().map(|delay| delay.as_millis()).collect();
        assert_eq!(lowest, [100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000]);
        let highest: Vec<_> = delays(u32::MAX).into_iter().map(|delay| delay.as_millis()).collect();
        assert_eq!(highest, [200, 400, 800, 1_600, 3_200, 6_400, 10_000, 10_000]);
    }

    fn delays(random: u32) -> Vec<Duration> {
        let mut backoff = Backoff::default();
        (0..8).map(|_| backoff.next(random)).collect()
    }

    proptest! {
        #[test]
        fn delays_stay_within_limits(failures in 0u32..10_000, random: u32) {
            let delay = Backoff { failures }.next(random);
            prop_assert!((DELAY_MIN..=DELAY_MAX).contains(&delay), "{delay:?}");
        }

        #[test]
        fn only_long_connection_resets_delay(
            chances in proptest::collection::vec(any::<u32>(), 1..40), stood_ms in 0u64..20_000
        ) {
            let mut backoff = Backoff::default();
            for random in &chances {
                backoff.next(*random);
            }
            let before = backoff.failures;
            backoff.ended(Duration::from_millis(stood_ms));
            prop_assert_eq!(backoff.failures, if stood_ms >= 10_000 { 0 } else { before });
        }
    }
}
