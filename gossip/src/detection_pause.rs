//! Suspends failure detection after this node's own loop has lagged, or chitchat was restarted.
//!
//! In a process that was stopped, starved or suspended, all heartbeats look old, and after a restart
//! there are none. The cause is local, so for a while, nodes that were alive before are not declared
//! dead.

use std::time::Duration;

use tokio::time::Instant;

/// Decides when failure detection is suspended.
#[derive(Debug)]
pub(crate) struct DetectionSuspension {
    interval: Duration,
    silence_max: Duration,
    doubts_until: Option<Instant>,
}

impl DetectionSuspension {
    /// For a loop that runs every `interval`, if nodes count as dead after `silence_max` without a
    /// heartbeat.
    pub(crate) fn new(interval: Duration, silence_max: Duration) -> Self {
        Self { interval, silence_max, doubts_until: None }
    }

    /// Records that the loop ran at `now`, and was due at `due`.
    pub(crate) fn turn(&mut self, due: Instant, now: Instant) {
        let lag = now.saturating_duration_since(due);
        if lag >= self.interval {
            // As long as the lag itself, and then until heartbeats of all nodes have arrived.
            self.doubt(lag + self.silence_max, now);
        }
    }

    /// Sets the time without heartbeats after which nodes count as dead, when the interval of gossip has
    /// changed.
    pub(crate) fn set_silence_max(&mut self, silence_max: Duration) {
        self.silence_max = silence_max;
    }

    /// Records that chitchat was restarted at `now`: it first has to discover all nodes, and then to
    /// receive heartbeats.
    pub(crate) fn record_restart(&mut self, now: Instant) {
        self.doubt(self.silence_max * 2, now);
    }

    /// Returns whether failure detection is suspended.
    pub(crate) fn is_detection_suspended(&self, now: Instant) -> bool {
        self.doubts_until.is_some_and(|until| now < until)
    }

    fn doubt(&mut self, span: Duration, now: Instant) {
        self.doubts_until = self.doubts_until.max(Some(now + span.min(DOUBT_MAX)));
    }
}

/// The maximum suspension, regardless of the lag.
const DOUBT_MAX: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    const INTERVAL: Duration = Duration::from_millis(250);
    const SILENCE_MAX: Duration = Duration::from_secs(2);

    fn suspension_after(lag: Duration) -> (DetectionSuspension, Instant) {
        let due = Instant::now();
        let mut suspension = DetectionSuspension::new(INTERVAL, SILENCE_MAX);
        suspension.turn(due, due + lag);
        (suspension, due + lag)
    }

    #[tokio::test(start_paused = true)]
    async fn punctual_loop_does_not_suspend_detection() {
        let (suspension, now) = suspension_after(Duration::from_millis(249));
        assert!(!suspension.is_detection_suspended(now));
    }

    #[tokio::test(start_paused = true)]
    async fn lag_suspends_detection_for_its_length_and_the_maximum_silence() {
        let lag = Duration::from_secs(3);
        let (mut suspension, now) = suspension_after(lag);
        let end = now + lag + SILENCE_MAX;
        assert!(
            suspension.is_detection_suspended(now)
                && suspension.is_detection_suspended(end - Duration::from_millis(1))
        );
        assert!(!suspension.is_detection_suspended(end));
        suspension.turn(now + INTERVAL, now + INTERVAL * 2);
        assert!(
            suspension.is_detection_suspended(end - Duration::from_millis(1)),
            "a shorter lag does not shorten it"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn restart_suspends_detection_for_twice_the_maximum_silence() {
        let now = Instant::now();
        let mut suspension = DetectionSuspension::new(INTERVAL, SILENCE_MAX);
        suspension.record_restart(now);
        assert!(suspension.is_detection_suspended(now + SILENCE_MAX + INTERVAL));
        assert!(!suspension.is_detection_suspended(now + SILENCE_MAX * 2));
    }

    #[tokio::test(start_paused = true)]
    async fn longer_interval_extends_the_suspension() {
        let now = Instant::now();
        let mut suspension = DetectionSuspension::new(INTERVAL, SILENCE_MAX);
        suspension.set_silence_max(SILENCE_MAX * 2);
        suspension.record_restart(now);
        assert!(suspension.is_detection_suspended(now + SILENCE_MAX * 4 - Duration::from_millis(1)));
        assert!(!suspension.is_detection_suspended(now + SILENCE_MAX * 4));
    }

    #[tokio::test(start_paused = true)]
    async fn suspension_is_bounded() {
        let (suspension, now) = suspension_after(Duration::from_hours(24));
        assert!(!suspension.is_detection_suspended(now + DOUBT_MAX));
    }
}
