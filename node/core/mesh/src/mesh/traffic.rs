//! What the request tunnels of a node have sent to one peer, and what has limited them.

use std::ops::Add;
use std::time::Duration;

/// What keeps a tunnel from sending faster.
/// `into_str` returns the label for metrics and the admin API. Labels are stable across versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Limit {
    /// There is nothing more to send.
    Demand,
    /// A body waits for credit: its reader is slow, or its window has yet to grow.
    Receiver,
    /// The congestion window is in use.
    Bandwidth,
    /// The congestion window is in use, and was lowered because of lost packets.
    Loss,
}

impl Limit {
    /// All limits, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::Demand, Self::Receiver, Self::Bandwidth, Self::Loss];
}

/// Counters of the bytes in packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TrafficCounts {
    /// The bytes that the peer has acknowledged, by the [`Limit`] at that time.
    pub delivered_bytes: [u64; Limit::ALL.len()],
    /// The bytes that were lost.
    pub lost_bytes: u64,
}

/// The recent traffic to a peer. The figures have two significant digits, so that they only change if it matters.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Traffic {
    /// The delivery rate.
    pub bytes_per_second: f64,
    /// The share that was lost, from 0 to 1.
    pub loss: f64,
    /// The limit under which most was delivered.
    pub limit: Limit,
}

impl TrafficCounts {
    /// Returns the traffic since the counters were `earlier`, `elapsed` ago; `None` if the tunnels were idle.
    pub fn since(&self, earlier: &Self, elapsed: Duration) -> Option<Traffic> {
        let under = |limit: Limit| {
            self.delivered_bytes[limit as usize].saturating_sub(earlier.delivered_bytes[limit as usize])
        };
        let delivered = Limit::ALL.into_iter().map(under).sum::<u64>() as f64;
        let lost = self.lost_bytes.saturating_sub(earlier.lost_bytes) as f64;
        let seconds = elapsed.as_secs_f64();
        if elapsed.is_zero() || delivered + lost < IDLE_BYTES_PER_SECOND_MAX * seconds {
            return None;
        }
        Some(Traffic {
            bytes_per_second: rounded(delivered / seconds),
            loss: rounded(lost / (delivered + lost)),
            limit: Limit::ALL.into_iter().max_by_key(|limit| under(*limit))?,
        })
    }
}

impl Add for TrafficCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            delivered_bytes: std::array::from_fn(|at| self.delivered_bytes[at] + other.delivered_bytes[at]),
            lost_bytes: self.lost_bytes + other.lost_bytes,
        }
    }
}

fn rounded(value: f64) -> f64 {
    format!("{value:.1e}").parse().unwrap_or(value)
}

/// The keep-alive packets of 64 workers stay below this rate.
const IDLE_BYTES_PER_SECOND_MAX: f64 = 4_000.0;

#[cfg(test)]
mod tests {
    use super::*;

    const EARLIER: TrafficCounts = TrafficCounts { delivered_bytes: [90_000_000, 0, 5, 0], lost_bytes: 70 };
    const ELAPSED: Duration = Duration::from_secs(2);

    #[test]
    fn traffic_is_the_difference_of_the_counters() {
        let added = TrafficCounts { delivered_bytes: [1_000_000, 0, 8_876_000, 0], lost_bytes: 124_000 };
        let expected = Traffic { bytes_per_second: 4_900_000.0, loss: 0.012, limit: Limit::Bandwidth };
        assert_eq!((EARLIER + added).since(&EARLIER, ELAPSED), Some(expected));
    }

    #[test]
    fn keep_alive_packets_and_restarted_counters_are_no_traffic() {
        let keep_alive = TrafficCounts { delivered_bytes: [240, 0, 0, 0], lost_bytes: 0 };
        assert_eq!((EARLIER + keep_alive).since(&EARLIER, ELAPSED), None);
        assert_eq!(keep_alive.since(&EARLIER, ELAPSED), None);
        assert_eq!(EARLIER.since(&EARLIER, Duration::ZERO), None);
    }
}
