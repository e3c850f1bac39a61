//! The lowest round-trip time of the last ten seconds.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_atomics::Moment;

/// A sliding minimum. Bounded; exact for up to [`SAMPLES_MAX`] samples in the window.
#[derive(Debug, Clone, Default)]
pub(super) struct LowestRtt {
    /// Ordered by time and by value. A sample that a later and lower one makes irrelevant is removed.
    samples: VecDeque<(Moment, Duration)>,
}

impl LowestRtt {
    /// Adds a sample measured at `now`.
    pub(super) fn record(&mut self, rtt: Duration, now: Moment) {
        while self.samples.back().is_some_and(|(_, sample_rtt)| *sample_rtt >= rtt) {
            self.samples.pop_back();
        }
        let is_full = self.samples.len() >= SAMPLES_MAX;
        match self.samples.back_mut() {
            // Merges the two latest samples, with the lower value and the later time.
            Some(last) if is_full => last.0 = now,
            _ => self.samples.push_back((now, rtt)),
        }
        self.forget(now);
    }

    /// Removes samples outside of the window, except for the last one: an old measurement is better than
    /// none.
    pub(super) fn forget(&mut self, now: Moment) {
        while self.samples.len() > 1 && self.samples.front().is_some_and(|(at, _)| now.since(*at) > WINDOW) {
            self.samples.pop_front();
        }
    }

    /// Returns the lowest value in the window; `None` before the first sample.
    pub(super) fn lowest(&self) -> Option<Duration> {
        self.samples.front().map(|(_, rtt)| *rtt)
    }
}

const WINDOW: Duration = Duration::from_secs(10);
const SAMPLES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn lowest_is_minimum_of_window(steps in proptest::collection::vec((100u64..2_000, 1u64..500), 1..200)) {
            let mut window = LowestRtt::default();
            let mut all = Vec::new();
            let mut now = 0;
            for (wait, rtt) in steps {
                now += wait;
                all.push((now, rtt));
                window.record(Duration::from_millis(rtt), Moment::from_millis(now));
                let expected = all.iter().filter(|(at, _)| now - at <= 10_000).map(|(_, rtt)| *rtt).min();
                prop_assert_eq!(window.lowest(), expected.map(Duration::from_millis));
            }
        }

        #[test]
        fn size_is_bounded_and_minimum_is_kept(rtts in proptest::collection::vec(1u64..100_000, 1..2_000)) {
            let mut window = LowestRtt::default();
            for rtt in &rtts {
                window.record(Duration::from_micros(*rtt), Moment::from_millis(1));
            }
            prop_assert!(window.samples.len() <= SAMPLES_MAX);
            prop_assert_eq!(window.lowest(), rtts.iter().min().copied().map(Duration::from_micros));
        }
    }

    #[test]
    fn size_is_bounded_for_rising_samples() {
        let mut window = LowestRtt::default();
        for rtt in 1..10_000 {
            window.record(Duration::from_micros(rtt), Moment::from_micros(rtt));
        }
        assert_eq!(window.samples.len(), SAMPLES_MAX);
        assert_eq!(window.lowest(), Some(Duration::from_micros(1)));
    }

    #[test]
    fn last_sample_is_kept_without_new_ones() {
        let mut window = LowestRtt::default();
        assert_eq!(window.lowest(), None);
        window.record(Duration::from_millis(5), Moment::from_millis(0));
        window.record(Duration::from_millis(9), Moment::from_millis(100));
        window.forget(Moment::from_millis(10_050));
        assert_eq!(window.lowest(), Some(Duration::from_millis(9)));
        window.forget(Moment::from_millis(900_000));
        assert_eq!(window.lowest(), Some(Duration::from_millis(9)));
    }
}
