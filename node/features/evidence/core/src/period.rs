//! The time that a report is about.

use graticule_node_base::{calendar, utc};
use serde::{Deserialize, Serialize};

use crate::stamp::{Interval, millis};

/// A time span in seconds since 1970, which includes `from` and excludes `to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, derive_more::Display)]
#[serde(deny_unknown_fields)]
#[display("{} to {} UTC", utc::second(self.from), utc::second(self.to))]
pub struct Period {
    pub from: u64,
    pub to: u64,
}

/// The error for a text that is not a month.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a month such as 2027-01")]
pub struct MonthError;

impl Period {
    /// Parses a month in UTC, such as `2027-01`.
    pub fn month(text: &str) -> Result<Self, MonthError> {
        let start_s = utc::parse_day(&format!("{text}-01")).and_then(|start_s| u64::try_from(start_s).ok());
        start_s.map(Self::month_of).ok_or(MonthError)
    }

    /// Returns the month in UTC that contains a time.
    pub fn month_of(time_s: u64) -> Self {
        let window = calendar::Period::Month { first_day: 1 }.window(time_s);
        Self { from: window.start_s, to: window.end_s }
    }

    /// Returns the part before `now_s`; `None` if there is none.
    pub fn until(self, now_s: u64) -> Option<Self> {
        (self.from < now_s).then_some(Self { from: self.from, to: self.to.min(now_s) })
    }

    /// Returns the part of a time span that is within this one, or else the nearest instant of this one.
    pub(crate) fn clip(self, from: u64, to: u64) -> Self {
        let from = from.max(self.from).min(self.to);
        Self { from, to: to.min(self.to).max(from) }
    }

    pub(crate) fn interval(self) -> Interval {
        Interval { first_ms: millis(self.from), last_ms: millis(self.to) }
    }

    /// Returns the shortest period that contains both.
    pub(crate) fn hull(self, other: Self) -> Self {
        Self { from: self.from.min(other.from), to: self.to.max(other.to) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn month_is_parsed_strictly() {
        let february = Period::month("2028-02").unwrap();
        assert_eq!(february.to_string(), "2028-02-01 00:00:00 to 2028-03-01 00:00:00 UTC");
        for text in
            ["", "2027", "2027-1", "2027-13", "2027-00", "1969-12", "+027-01", "2027-01-01", "2027-+1"]
        {
            assert_eq!(Period::month(text), Err(MonthError), "{text}");
        }
    }

    #[test]
    fn running_month_ends_now_and_a_later_one_has_no_period() {
        let period = Period { from: 10, to: 20 };
        assert_eq!(
            [10, 15, 25].map(|now_s| period.until(now_s).map(|part| part.to)),
            [None, Some(15), Some(20)]
        );
    }
}
