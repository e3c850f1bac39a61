//! The rate and the burst of a token bucket, as documents write them.

use std::fmt;
use std::str::FromStr;

/// Permits `rate` x time + `burst` requests in any time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Quota {
    /// The sustained rate.
    pub rate: Rate,
    /// The number of requests that may arrive at once; at least 1.
    pub burst: u32,
}

/// A number of requests per second, minute or hour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Rate {
    requests: u32,
    seconds: u32,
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
}

impl FromStr for Rate {
    type Err = RateError;

    fn from_str(text: &str) -> Result<Self, RateError> {
        let (requests, unit) = text.split_once('/').ok_or(RateError)?;
        let requests = requests.trim().replace('_', "").parse().map_err(|_| RateError)?;
        let (seconds, _) =
            UNITS.into_iter().find(|(_, names)| names.contains(&unit.trim())).ok_or(RateError)?;
        (1..=Self::REQUESTS_MAX).contains(&requests).then_some(Self { requests, seconds }).ok_or(RateError)
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = UNITS.into_iter().find(|(seconds, _)| *seconds == self.seconds);
        write!(f, "{}/{}", self.requests, unit.map_or("", |(_, [name, ..])| name))
    }
}

/// The periods of rates in seconds, with their names.
const UNITS: [(u32, [&str; 3]); 3] =
    [(1, ["s", "sec", "second"]), (60, ["m", "min", "minute"]), (3_600, ["h", "hr", "hour"])];

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn rate_is_read_as_people_write_it() {
        for (written, shown) in [("5/s", "5/s"), ("1_000 / min", "1000/m"), (" 7/hour", "7/h")] {
            assert_eq!(written.parse::<Rate>().unwrap().to_string(), shown);
        }
        for wrong in ["", "5", "0/s", "-1/s", "1.5/s", "5/d", "5/ms", "100000001/s", "1,000/s"] {
            assert_eq!(wrong.parse::<Rate>(), Err(RateError), "{wrong}");
        }
    }
}
