//! The header `Retry-After` of a response (RFC 9110, section 10.2.3).

use std::time::{Duration, UNIX_EPOCH};

/// When a server wants the next request. Callers must limit how long they wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryAfter {
    Delay(Duration),
    /// The time since the Unix epoch.
    Date(Duration),
}

impl RetryAfter {
    /// Reads a date or seconds. These may have a fraction, as some model providers send it.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let text = str::from_utf8(value).ok()?.trim();
        if let Ok(seconds) = text.parse::<u64>() {
            Some(Self::Delay(Duration::from_secs(seconds)))
        } else if let Ok(seconds) = text.parse::<f64>() {
            Duration::try_from_secs_f64(seconds).ok().map(Self::Delay)
        } else {
            httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok().map(Self::Date)
        }
    }

    /// Returns how long to wait; `None` for a date that has passed. `now` is the time since the Unix epoch.
    pub fn delay(self, now: Duration) -> Option<Duration> {
        match self {
            Self::Delay(delay) => Some(delay),
            Self::Date(date) => date.checked_sub(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_seconds_or_a_future_date() {
        let delay = |text: &str| RetryAfter::parse(text.as_bytes())?.delay(Duration::from_secs(10));
        for (text, expected) in [
            (" 120 ", Duration::from_mins(2)),
            ("0", Duration::ZERO),
            ("1.5", Duration::from_millis(1_500)),
            ("18446744073709551615", Duration::from_secs(u64::MAX)),
            ("Thu, 01 Jan 1970 00:01:00 GMT", Duration::from_secs(50)),
        ] {
            assert_eq!(delay(text), Some(expected), "{text}");
        }
        for text in ["", "soon", "-1", "NaN", "inf", "1e99", "Thu, 01 Jan 1970 00:00:09 GMT"] {
            assert_eq!(delay(text), None, "{text}");
        }
    }
}
