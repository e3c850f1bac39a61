//! Readings of the node's clock, which callers pass to the state machines.

use std::ops::{Add, Sub};
use std::time::Duration;

/// A reading of the node's boot-time clock (it counts suspended time), in microseconds from an arbitrary
/// start.
///
/// Only readings of the same process can be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Moment(u64);

impl Moment {
    /// A time that no clock reaches.
    pub const MAX: Self = Self(u64::MAX);

    /// Returns the reading `micros` microseconds after the clock's start.
    pub const fn from_micros(micros: u64) -> Self {
        Self(micros)
    }

    /// Returns the reading `millis` milliseconds after the clock's start.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis.saturating_mul(1_000))
    }

    /// Returns the microseconds since the clock's start.
    pub const fn as_micros(self) -> u64 {
        self.0
    }

    /// Returns the time from `earlier` to this reading, or zero if `earlier` is the later one.
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    #[inline]
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Moment {
    type Output = Self;

    #[inline]
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)))
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn milliseconds_are_a_thousand_microseconds() {
        assert_eq!(Moment::from_millis(2), Moment::from_micros(2_000));
        assert_eq!(Moment::from_millis(u64::MAX).as_micros(), u64::MAX);
    }

    #[test]
    fn sums_and_differences_saturate() {
        let early = Moment::from_millis(1);
        let late = Moment::from_millis(3);
        assert_eq!(late.since(early), Duration::from_millis(2));
        assert_eq!(early.since(late), Duration::ZERO);
        assert_eq!(early - Duration::from_secs(9), Moment::default());
        assert_eq!(late + Duration::MAX, Moment::from_micros(u64::MAX));
    }

    proptest! {
        #[test]
        fn added_duration_is_the_difference(start in 0u64..1 << 60, micros in 0u64..1 << 60) {
            let start = Moment::from_micros(start);
            let passed = Duration::from_micros(micros);
            prop_assert_eq!((start + passed).since(start), passed);
            prop_assert_eq!(start + passed - passed, start);
        }
    }
}
