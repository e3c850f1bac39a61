//! The rate and the burst of a token bucket, as documents write them.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Permits `rate` x time + `burst` requests in any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Quota {
    /// The sustained rate.
    pub rate: Rate,
    /// The number of requests that may arrive at once; at least 1.
    pub burst: u32,
}

/// A number of requests in a period of whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Rate {
    requests: u32,
    seconds: u32,
}

/// What a bucket contains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BucketLevel {
    /// The number of whole tokens.
    pub tokens: u32,
    /// The time until it gains another one; zero if that is unknown.
    pub next_token: Duration,
}

/// The error for a text that is not a rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RateError;

impl Quota {
    /// Returns whether neither its rate nor its burst exceeds that of `other`.
    pub fn is_within(self, other: Self) -> bool {
        self.rate.per_second() <= other.rate.per_second() && self.burst <= other.burst
    }
}

impl Rate {
    /// The maximum number of requests in a rate, and in a burst.
    pub const REQUESTS_MAX: u32 = 100_000_000;

    /// The same for the tokens of models.
    pub const TOKENS_MAX: u32 = 4_000_000_000;

    /// The longest period, 366 days.
    pub const SECONDS_MAX: u32 = 366 * DAY;

    /// Returns the number of requests in one period.
    pub fn requests(self) -> u32 {
        self.requests
    }

    /// Returns the length of the period in seconds.
    pub fn seconds(self) -> u32 {
        self.seconds
    }

    /// Returns the number of requests per second.
    pub fn per_second(self) -> f64 {
        f64::from(self.requests) / f64::from(self.seconds)
    }

    /// Reads a rate of up to `amount_max` in its period, and up to [`REQUESTS_MAX`](Self::REQUESTS_MAX) a second.
    pub fn parse(text: &str, amount_max: u32) -> Result<Self, RateError> {
        let (requests, period) = text.split_once('/').ok_or(RateError)?;
        let requests = requests.trim().replace('_', "").parse().map_err(|_| RateError)?;
        let seconds = period_seconds(period.trim()).ok_or(RateError)?;
        let is_in_range = (1..=amount_max).contains(&requests)
            && (1..=Self::SECONDS_MAX).contains(&seconds)
            && requests.div_ceil(seconds) <= Self::REQUESTS_MAX;
        is_in_range.then_some(Self { requests, seconds }).ok_or(RateError)
    }
}

impl FromStr for Rate {
    type Err = RateError;

    fn from_str(text: &str) -> Result<Self, RateError> {
        Self::parse(text, Self::REQUESTS_MAX)
    }
}

/// Reads a unit with an optional number before it, such as `h` or `15 minutes`.
fn period_seconds(period: &str) -> Option<u32> {
    let (count, unit) = period.split_at(period.find(|character: char| !character.is_ascii_digit())?);
    let count: u32 = if count.is_empty() { 1 } else { count.parse().ok()? };
    let (seconds, _) = UNITS.into_iter().find(|(_, names)| names.contains(&unit.trim()))?;
    count.checked_mul(seconds)
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, names) =
            UNITS.into_iter().rfind(|(seconds, _)| self.seconds.is_multiple_of(*seconds)).unwrap_or(UNITS[0]);
        match self.seconds / seconds {
            1 => write!(f, "{}/{}", self.requests, names[0]),
            count => write!(f, "{}/{count}{}", self.requests, names[0]),
        }
    }
}

/// The units of periods in seconds, shortest first, with their names.
const UNITS: [(u32, &[&str]); 7] = [
    (1, &["s", "sec", "secs", "second", "seconds"]),
    (60, &["m", "min", "mins", "minute", "minutes"]),
    (3_600, &["h", "hr", "hrs", "hour", "hours"]),
    (DAY, &["d", "day", "days"]),
    (7 * DAY, &["w", "week", "weeks"]),
    (30 * DAY, &["month", "months"]),
    (365 * DAY, &["year", "y"]),
];
const DAY: u32 = 86_400;

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn rate_is_read_as_people_write_it() {
        for (written, shown) in [("5/s", "5/s"), ("1_000 / min", "1000/m"), (" 7/hour", "7/h")] {
            assert_eq!(written.parse::<Rate>().unwrap().to_string(), shown);
        }
        for wrong in ["", "5", "0/s", "-1/s", "1.5/s", "5/ms", "100000001/s", "1,000/s"] {
            assert_eq!(wrong.parse::<Rate>(), Err(RateError), "{wrong}");
        }
    }

    #[test]
    fn period_is_any_number_of_a_unit() {
        for (written, seconds, shown) in [
            ("20/15m", 900, "20/15m"),
            ("20 / 15 minutes", 900, "20/15m"),
            ("3/90s", 90, "3/90s"),
            ("60/60s", 60, "60/m"),
            ("5/24h", 86_400, "5/d"),
            ("1/2 weeks", 1_209_600, "1/2w"),
            ("10000/month", 2_592_000, "10000/month"),
            ("1/366d", 31_622_400, "1/366d"),
        ] {
            let rate: Rate = written.parse().unwrap();
            assert_eq!((rate.seconds(), rate.to_string().as_str()), (seconds, shown));
            assert_eq!(shown.parse(), Ok(rate));
        }
        for wrong in
            ["5/", "5/15", "5/0s", "5/-1s", "5/1.5h", "5/1h30m", "5/M", "5/367d", "5/4294967295d", "5/é"]
        {
            assert_eq!(wrong.parse::<Rate>(), Err(RateError), "{wrong}");
        }
    }
}
