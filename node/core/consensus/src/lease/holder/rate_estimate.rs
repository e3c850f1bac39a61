//! Estimates the current rate of events: smooth while it is steady, and quick to follow a jump.

use std::time::Duration;

/// A long-term average, which starts again from a shorter one that contradicts it.
#[derive(Debug, Default)]
pub(super) struct RateEstimate {
    long: Window,
    short: Window,
}

/// An exponentially weighted number of events, and the time in which they occurred.
#[derive(Debug, Clone, Copy, Default)]
struct Window {
    events: f64,
    seconds: f64,
}

impl Window {
    fn add(&mut self, sample: Self, weight: f64) {
        self.events = self.events * weight + sample.events;
        self.seconds = self.seconds * weight + sample.seconds;
    }

    /// Returns by how many standard deviations it differs from random arrivals at `rate`. That of the
    /// square root of their number is 0.5, at any rate.
    fn deviation_from(self, rate: f64) -> f64 {
        (self.events.sqrt() - (rate * self.seconds).sqrt()).abs() / 0.5
    }
}

impl RateEstimate {
    /// Takes the number of events within `elapsed`. Events fade within about `memory` seconds.
    pub(super) fn observe(&mut self, events: u64, elapsed: Duration, memory: f64) {
        let events = events as f64;
        let sample = Window { events, seconds: elapsed.as_secs_f64() };
        let rate = self.per_second();
        if self.is_zero() || sample.deviation_from(rate) > SAMPLE_DEVIATION_MAX {
            self.long = sample;
            self.short = sample;
            return;
        }
        self.short.add(sample, SHORT_WEIGHT);
        self.long.add(sample, 1.0 / (1.0 + events / EVENTS_REMEMBERED + sample.seconds / memory));
        if self.short.deviation_from(rate) > SHORT_DEVIATION_MAX {
            self.long = self.short;
        }
    }

    pub(super) fn per_second(&self) -> f64 {
        if self.is_zero() { 0.0 } else { self.long.events / self.long.seconds.max(SECONDS_MIN) }
    }

    fn is_zero(&self) -> bool {
        self.long.events < EVENTS_MIN
    }
}

/// This many events give a standard deviation of about 3 %.
const EVENTS_REMEMBERED: f64 = 500.0;
/// The short window covers about three samples.
const SHORT_WEIGHT: f64 = 0.7;
const SAMPLE_DEVIATION_MAX: f64 = 5.5;
const SHORT_DEVIATION_MAX: f64 = 2.7;
/// A single event has faded to this weight after three times the memory.
const EVENTS_MIN: f64 = 0.05;
const SECONDS_MIN: f64 = 0.05;

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the estimate after these numbers of events in successive tenths of a second.
    fn after(events: &[u64]) -> f64 {
        let mut estimate = RateEstimate::default();
        for new in events {
            estimate.observe(*new, Duration::from_millis(100), 2.0);
        }
        estimate.per_second()
    }

    #[test]
    fn fluctuations_are_smoothed_and_jumps_are_followed_at_once() {
        assert!((95.0..105.0).contains(&after(&[5, 15].repeat(20))));
        assert!((999.0..1_001.0).contains(&after(&[10, 10, 10, 100])));
        assert!((99.0..101.0).contains(&after(&[100, 100, 100, 10])));
    }

    #[test]
    fn end_of_a_low_rate_is_noticed_within_a_second() {
        assert!(after(&[vec![4; 50], vec![0; 10]].concat()) < 8.0, "a fifth of the former rate");
    }

    #[test]
    fn single_event_is_forgotten_after_some_seconds() {
        let idle = |tenths| after(&[vec![1], vec![0; tenths]].concat());
        assert!(idle(50) > 0.0 && idle(70) <= 0.0);
    }
}
