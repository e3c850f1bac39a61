//! How long a provider asks to rest.

use std::time::{Duration, UNIX_EPOCH};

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
