//! Adapts the interval of gossip to the size of the fleet, because chitchat's own interval cannot be
//! changed after its start.
//!
//! Chitchat is started with the interval for a small fleet, and in a larger one some of its rounds are
//! skipped. Its failure detector learns the new interval from heartbeats.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

use crate::config::Timing;

/// The interval for the current size of the fleet. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct GossipInterval {
    /// The current interval in microseconds.
    now: Arc<AtomicU64>,
    /// Chitchat's own interval.
    first: Duration,
}

/// Decides which rounds of one chitchat instance are sent.
#[derive(Debug, Clone)]
pub(crate) struct RoundFilter {
    gossip_interval: GossipInterval,
    /// Chitchat's own interval.
    interval: Duration,
    last: Option<Instant>,
}

impl GossipInterval {
    /// Creates a pace with the interval of `timing`.
    pub(crate) fn new(timing: &Timing) -> Self {
        Self { now: Arc::new(AtomicU64::new(micros(timing.interval))), first: timing.interval }
    }

    /// Adapts the interval to `nodes` live nodes. Returns the new timing if it has changed.
    pub(crate) fn follow(&self, nodes: usize) -> Option<Timing> {
        let timing = Timing::for_fleet(nodes);
        let interval = micros(timing.interval);
        (self.now.swap(interval, Ordering::Relaxed) != interval).then_some(timing)
    }

    /// Returns the time without heartbeats during which a node counts as alive, even if chitchat's
    /// detector disagrees. It is 0 unless the interval is longer than chitchat's own.
    pub(crate) fn silence_max(&self) -> Duration {
        let interval = self.interval();
        if interval > self.first { Timing::silence_max_for(interval) } else { Duration::ZERO }
    }

    fn interval(&self) -> Duration {
        Duration::from_micros(self.now.load(Ordering::Relaxed))
    }
}

impl RoundFilter {
    /// Creates the filter for a chitchat instance with this `interval`.
    pub(crate) fn new(gossip_interval: &GossipInterval, interval: Duration) -> Self {
        Self { gossip_interval: gossip_interval.clone(), interval, last: None }
    }

    /// Returns whether a request of chitchat at `now` is sent. Of one round, either all requests are
    /// sent or none.
    pub(crate) fn should_send(&mut self, now: Instant) -> bool {
        let half = self.interval / 2;
        let since = self.last.map(|last| now.saturating_duration_since(last));
        // Requests within half an interval belong to the same round. The next round to send is the one
        // closest to the pace.
        match since {
            Some(since) if since < half => true,
            Some(since) if since + half < self.gossip_interval.interval() => false,
            _ => {
                self.last = Some(now);
                true
            }
        }
    }
}

fn micros(interval: Duration) -> u64 {
    u64::try_from(interval.as_micros()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many requests are sent in ten seconds of rounds with three requests each.
    fn rounds_sent(nodes: usize) -> usize {
        let timing = Timing::default();
        let gossip_interval = GossipInterval::new(&timing);
        gossip_interval.follow(nodes);
        let mut rounds = RoundFilter::new(&gossip_interval, timing.interval);
        let mut rounds_sent = 0;
        let started = Instant::now();
        for round in 0..40 {
            for question in 0..3 {
                let at = started + timing.interval * round + Duration::from_millis(question);
                rounds_sent += usize::from(rounds.should_send(at));
            }
        }
        rounds_sent
    }

    #[tokio::test(start_paused = true)]
    async fn larger_fleet_skips_whole_rounds() {
        for (nodes, rounds) in [(1, 40), (50, 40), (100, 20), (150, 14), (200, 10), (1_000, 10)] {
            assert_eq!(rounds_sent(nodes), rounds * 3, "{nodes} nodes");
        }
    }

    #[test]
    fn longer_interval_extends_the_maximum_silence() {
        let gossip_interval = GossipInterval::new(&Timing::default());
        for (nodes, silence_ms) in [(3, 0), (50, 0), (100, 4_000), (200, 8_000), (50, 0)] {
            gossip_interval.follow(nodes);
            assert_eq!(gossip_interval.silence_max(), Duration::from_millis(silence_ms), "{nodes} nodes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn timing_is_returned_when_it_changes() {
        let gossip_interval = GossipInterval::new(&Timing::default());
        assert_eq!(gossip_interval.follow(50), None);
        assert_eq!(gossip_interval.follow(200), Some(Timing::for_fleet(200)));
        assert_eq!(gossip_interval.follow(300), None);
        assert_eq!(gossip_interval.follow(3), Some(Timing::for_fleet(3)));
    }
}
