//! The validity period of a certificate.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{CertificateParams, date_time_ymd};

use crate::identity::IdentityError;

/// A validity period in whole seconds between the years 1970 and 9999, as certificates store it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Period {
    begin: Duration,
    end: Duration,
}

impl Period {
    /// Creates a period from an hour before `now`, to allow for clock differences, to `days` after
    /// `now`.
    pub(super) fn new(days: u32, now: SystemTime) -> Result<Self, IdentityError> {
        if !(1..=DAYS_MAX).contains(&days) {
            return Err(IdentityError::Order(format!("{days} days: expected 1 to {DAYS_MAX}")));
        }
        let now = since_epoch(now);
        let end = now + Duration::from_secs(u64::from(days) * SECONDS_PER_DAY);
        if end > SECOND_MAX {
            return Err(IdentityError::Order("the clock of this machine is wrong by millennia".to_owned()));
        }
        Ok(Self { begin: now.saturating_sub(CLOCK_SKEW_MAX), end })
    }

    /// Creates a period from the dates of an existing certificate.
    pub(super) fn of(begin: SystemTime, end: SystemTime) -> Self {
        Self { begin: since_epoch(begin), end: since_epoch(end) }
    }

    /// Returns the intersection with `outer`.
    pub(super) fn within(self, outer: &Self) -> Self {
        Self { begin: self.begin.max(outer.begin), end: self.end.min(outer.end) }
    }

    /// Returns the end of the period.
    pub(super) fn end(&self) -> SystemTime {
        UNIX_EPOCH + self.end
    }

    pub(super) fn write(&self, params: &mut CertificateParams) {
        let epoch = date_time_ymd(1970, 1, 1);
        params.not_before = epoch + self.begin;
        params.not_after = epoch + self.end;
    }
}

fn since_epoch(time: SystemTime) -> Duration {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Duration::from_secs(since.as_secs()).min(SECOND_MAX)
}

/// A century. A longer validity is assumed to be a typing error.
const DAYS_MAX: u32 = 36_500;
const SECONDS_PER_DAY: u64 = 86_400;
/// The maximum time by which a node's clock may lag behind that of the authority's machine.
const CLOCK_SKEW_MAX: Duration = Duration::from_hours(1);
/// The end of the year 9999, the latest time that a certificate can contain.
const SECOND_MAX: Duration = Duration::from_secs(253_402_300_799);

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn period_begins_an_hour_early_but_not_before_1970() {
        let period = Period::new(2, at(10_000)).unwrap();
        assert_eq!(period, Period::of(at(6_400), at(182_800)));
        assert_eq!(Period::new(1, at(10)).unwrap(), Period::of(at(0), at(86_410)));
    }

    #[test]
    fn number_of_days_is_limited() {
        assert!(Period::new(0, at(0)).is_err());
        assert!(Period::new(DAYS_MAX, at(0)).is_ok());
        assert!(Period::new(DAYS_MAX + 1, at(0)).is_err());
    }

    #[test]
    fn clock_in_far_future_is_an_error() {
        assert!(Period::new(1, at(253_402_300_799)).is_err());
        assert!(Period::new(DAYS_MAX, at(u64::from(u32::MAX) * 1_000)).is_err());
    }

    #[test]
    fn within_returns_intersection() {
        let outer = Period::of(at(100), at(200));
        assert_eq!(Period::of(at(50), at(150)).within(&outer), Period::of(at(100), at(150)));
        assert_eq!(Period::of(at(150), at(900)).within(&outer), Period::of(at(150), at(200)));
    }
}
