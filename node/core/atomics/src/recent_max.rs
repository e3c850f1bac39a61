//! The longest duration of the last minute, for any number of independent readers.

use std::time::Duration;

use crate::Moment;
use crate::atomic::{AtomicU64, Ordering};

/// The longest duration of the last minute. One thread records durations, and any thread can read the
/// maximum.
///
/// Reading does not reset the maximum, so several readers get the same value. A duration is included for
/// 60 to 70 s.
#[derive(Debug)]
pub struct RecentMax {
    /// The longest duration of each period: the period's number in the upper 32 bits, and microseconds
    /// in the lower.
    periods: [AtomicU64; PERIODS],
}

impl RecentMax {
    /// The minimum time for which a duration is included.
    pub(crate) const WINDOW: Duration = Duration::from_mins(1);

    /// Records a duration that ended at `now`. Returns whether it is the longest of its 10 s period so
    /// far.
    pub fn record(&self, duration: Duration, now: Moment) -> bool {
        let period = number(now);
        let Some(slot) = self.periods.get((period % PERIODS as u64) as usize) else { return false };
        let micros = (duration.as_micros() as u64).min(MICROS_MAX);
        let longest = period << MICROS_BITS | micros;
        // Only one thread writes, so load and store need not be atomic together. A later period always
        // compares greater.
        let is_longest = longest > slot.load(Ordering::Relaxed);
        if is_longest {
            slot.store(longest, Ordering::Relaxed);
        }
        is_longest
    }

    /// Returns the longest duration of the last minute, or zero if there is none.
    pub fn get(&self, now: Moment) -> Duration {
        let now = number(now);
        let periods = self.periods.iter().map(|slot| slot.load(Ordering::Relaxed));
        let recent = periods.filter(|slot| now.saturating_sub(slot >> MICROS_BITS) < PERIODS as u64);
        Duration::from_micros(recent.map(|slot| slot & MICROS_MAX).max().unwrap_or_default())
    }
}

impl Default for RecentMax {
    fn default() -> Self {
        Self { periods: std::array::from_fn(|_| AtomicU64::new(0)) }
    }
}

fn number(now: Moment) -> u64 {
    now.as_micros() / PERIOD.as_micros() as u64
}

const PERIOD: Duration = Duration::from_secs(10);
/// The periods of the window, plus the current one.
const PERIODS: usize = (RecentMax::WINDOW.as_secs() / PERIOD.as_secs()) as usize + 1;
/// Bits for the microseconds of a duration; enough for more than an hour.
const MICROS_BITS: u32 = 32;
const MICROS_MAX: u64 = (1 << MICROS_BITS) - 1;

#[cfg(all(test, not(loom)))]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn seconds(seconds: u64) -> Moment {
        Moment::from_millis(1_000_000 + seconds * 1_000)
    }

    #[test]
    fn maximum_expires_after_a_minute_and_survives_reads() {
        let recent = RecentMax::default();
        let long = Duration::from_millis(30);
        let short = Duration::from_millis(2);
        assert_eq!(recent.get(seconds(0)), Duration::ZERO);
        assert!(recent.record(short, seconds(0)));
        assert!(recent.record(long, seconds(1)));
        assert!(!recent.record(short, seconds(2)));
        assert!(recent.record(short, seconds(20)), "the first duration of a new period is its longest");
        assert_eq!([2, 2, 30, 61].map(|at| recent.get(seconds(at))), [long; 4]);
        assert_eq!(recent.get(seconds(75)), short);
        assert_eq!(recent.get(seconds(200)), Duration::ZERO);
    }

    proptest! {
        #[test]
        fn maximum_covers_the_last_60_to_70_s(
            steps in prop::collection::vec((0u64..40_000, 0u64..50_000), 1..40),
        ) {
            let recent = RecentMax::default();
            let mut now = 0;
            let mut all = Vec::new();
            for (pause_ms, micros) in steps {
                now += pause_ms;
                recent.record(Duration::from_micros(micros), Moment::from_millis(now));
                all.push((now, micros));
                let longest = |within_ms: u64| {
                    let within = all.iter().filter(|(at, _)| now - at <= within_ms);
                    within.map(|(_, micros)| *micros).max().unwrap_or(0)
                };
                let got = recent.get(Moment::from_millis(now)).as_micros() as u64;
                prop_assert!((longest(60_000)..=longest(70_000)).contains(&got));
            }
        }
    }
}
