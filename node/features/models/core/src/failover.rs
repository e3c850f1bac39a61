//! Which responses of a provider lead to the next target, and how long the provider asks to rest.

use std::time::{Duration, UNIX_EPOCH};

use http::StatusCode;

/// Returns whether another target may serve a request that a provider answered with `status`.
pub fn fails_over(status: StatusCode) -> bool {
    matches!(status.as_u16(), 300..=399 | 401 | 403 | 407 | 408 | 429 | 500..)
}

/// Reads the values of `retry-after-ms` and `Retry-After`. `now` is the time since the Unix epoch.
/// The result is at most an hour.
pub fn retry_after(milliseconds: Option<&[u8]>, standard: Option<&[u8]>, now: Duration) -> Option<Duration> {
    let seconds =
        |value: &[u8]| Duration::try_from_secs_f64(str::from_utf8(value).ok()?.trim().parse().ok()?).ok();
    let until_date = |value: &[u8]| {
        let date = httpdate::parse_http_date(str::from_utf8(value).ok()?).ok()?;
        Some(date.duration_since(UNIX_EPOCH).ok()?.saturating_sub(now))
    };
    let precise = milliseconds.and_then(seconds).map(|duration| duration / 1000);
    let duration = precise.or_else(|| seconds(standard?)).or_else(|| until_date(standard?))?;
    Some(duration.min(RETRY_AFTER_MAX))
}

const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
