//! Reads from the headers of a provider's response how long the node should wait before it calls the provider again.

use std::time::Duration;

use graticule_node_base::retry_after::RetryAfter;

/// Reads the values of `retry-after-ms` and `Retry-After`. `now` is the time since the Unix epoch.
/// The result is at most an hour.
pub fn retry_after(milliseconds: Option<&[u8]>, standard: Option<&[u8]>, now: Duration) -> Option<Duration> {
    let duration = match milliseconds.and_then(RetryAfter::parse) {
        Some(RetryAfter::Delay(thousandfold)) => thousandfold / 1000,
        _ => RetryAfter::parse(standard?)?.delay(now).unwrap_or_default(),
    };
    Some(duration.min(RETRY_AFTER_MAX))
}

const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
