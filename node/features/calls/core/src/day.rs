//! Days in UTC, by which files and totals are divided.

use std::fmt;

use graticule_node_base::calendar::Period;
use graticule_node_base::utc;
use serde::{Deserialize, Serialize};

/// A day in UTC, counted from 1970. It is written as `2026-12-30`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Day(u32);

/// Consecutive days.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Days {
    newest: Day,
    count: u32,
}

impl Day {
    /// Returns the day of a time in microseconds since 1970.
    #[inline]
    pub fn of(time_us: u64) -> Self {
        Self((time_us / (DAY_S * 1_000_000)) as u32)
    }

    pub fn parse(text: &str) -> Option<Self> {
        let start_s = u64::try_from(utc::parse_day(text)?).ok()?;
        Some(Self((start_s / DAY_S) as u32))
    }

    pub fn start_s(self) -> u64 {
        u64::from(self.0) * DAY_S
    }
}

impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&utc::day(self.start_s()))
    }
}

impl Days {
    /// For how many days totals are kept.
    pub const COUNT_MAX: u32 = 400;

    /// Returns the last `count` days including today: at least one, and at most [`Days::COUNT_MAX`].
    pub fn last(count: u32, now_s: u64) -> Self {
        Self { newest: Day((now_s / DAY_S) as u32), count }
    }

    /// Returns the days of a month such as `2026-12`.
    pub fn of_month(month: &str) -> Option<Self> {
        let window = Period::Month { first_day: 1 }.window(Day::parse(&format!("{month}-01"))?.start_s());
        Some(Self::last((window.length_s() / DAY_S) as u32, window.end_s - 1))
    }

    pub fn oldest(self) -> Day {
        Day(self.newest.0.saturating_sub(self.count.clamp(1, Self::COUNT_MAX) - 1))
    }

    /// Returns the first second after the last day.
    pub fn end_s(self) -> u64 {
        self.newest.start_s() + DAY_S
    }

    pub fn contains(self, day: Day) -> bool {
        (self.oldest()..=self.newest).contains(&day)
    }

    /// Returns each day, oldest first.
    pub fn each(self) -> impl DoubleEndedIterator<Item = Day> {
        (self.oldest().0..=self.newest.0).map(Day)
    }
}

const DAY_S: u64 = 86_400;

#[cfg(test)]
mod tests {
    use super::*;

    fn written(days: Days) -> Vec<String> {
        days.each().map(|day| day.to_string()).collect()
    }

    #[test]
    fn month_has_all_its_days() {
        let days = written(Days::of_month("2028-02").unwrap());
        assert_eq!((days.len(), days[0].as_str(), days[28].as_str()), (29, "2028-02-01", "2028-02-29"));
        assert_eq!(["2028-13", "2028-2", "1969-12", ""].map(Days::of_month), [None; 4]);
    }

    #[test]
    fn last_days_end_today_and_are_limited() {
        assert_eq!(written(Days::last(2, 3 * DAY_S - 1)), ["1970-01-02", "1970-01-03"]);
        let count = |count| Days::last(count, 1_000 * DAY_S).each().count();
        assert_eq!([0, 400, u32::MAX].map(count), [1, 400, 400]);
    }
}
