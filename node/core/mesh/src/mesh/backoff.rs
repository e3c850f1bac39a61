//! Jittered exponential backoff between attempts to dial a peer.

use std::time::Duration;

use graticule_node_base::backoff::{Backoff, jitter};

/// The delays between attempts to dial a peer. They start at 100 ms and double up to 10 s.
///
/// Each delay is drawn from the upper half of its range, so that peers that failed together are not
/// dialled together.
#[derive(Debug, Clone, Copy)]
pub struct DialBackoff(Backoff);

impl Default for DialBackoff {
    fn default() -> Self {
        Self(Backoff::new(Duration::from_millis(200), Duration::from_secs(10)))
    }
}

impl DialBackoff {
    /// Returns the delay after a failed attempt or a lost connection. `random` is uniform over all
    /// values.
    pub fn next(&mut self, random: u32) -> Duration {
        jitter(self.0.next_delay(), random)
    }

    /// Handles the end of a connection that lasted for `lifetime`. Only a long connection resets the delay.
    /// Otherwise, a peer that crashes after accepting, or that rejects this node after the handshake,
    /// would be dialled in a tight loop.
    pub fn ended(&mut self, lifetime: Duration) {
        if lifetime >= STABLE_CONNECTION_MIN {
            self.0.reset();
        }
    }
}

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
        let mut backoff = DialBackoff::default();
        (0..8).map(|_| backoff.next(random)).collect()
    }

    proptest! {
        #[test]
        fn delays_stay_within_limits(failures in 0u32..10_000, random: u32) {
            let delay = jitter(DialBackoff::default().0.delay(failures), random);
            prop_assert!((Duration::from_millis(100)..=Duration::from_secs(10)).contains(&delay), "{delay:?}");
        }

        #[test]
        fn only_long_connection_resets_delay(
            chances in proptest::collection::vec(any::<u32>(), 1..40), stood_ms in 0u64..20_000
        ) {
            let mut backoff = DialBackoff::default();
            for random in &chances {
                backoff.next(*random);
            }
            let before = backoff.0;
            backoff.ended(Duration::from_millis(stood_ms));
            prop_assert_eq!(backoff.0, if stood_ms >= 10_000 { DialBackoff::default().0 } else { before });
        }
    }
}
