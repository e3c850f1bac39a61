//! Determines how long a connection to a backend may be idle, by its pool and by what the backend announces.

use std::cell::Cell;
use std::time::Duration;

use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::Pool;
use tokio::time::Instant;

/// The idle time of one connection. The default limit is measured in ticks of the sweeper, so that requests need
/// not read the clock for it.
#[derive(Debug)]
pub(super) struct IdleTimer {
    idle_timeout: Duration,
    /// `idle_timeout`, or less if the backend closes the connection earlier.
    limit: Duration,
    /// `None` before the first start, and with the default limit.
    since: Cell<Option<Instant>>,
}

impl IdleTimer {
    /// Creates the timer of a new connection of a pool with this `idle_timeout`.
    pub(super) fn new(idle_timeout: Duration) -> Self {
        Self { idle_timeout, limit: idle_timeout, since: Cell::new(None) }
    }

    /// Adopts the `Keep-Alive` header of a response, with a margin for a request that would cross the close.
    #[inline]
    pub(super) fn handle_response(&mut self, headers: &Headers) {
        if let Some(announced) = headers.elements("keep-alive").filter_map(announced_timeout).min() {
            self.limit = announced.saturating_sub(MARGIN_MAX).max(announced / 2).min(self.idle_timeout);
            self.since.set(None);
        }
        self.restart();
    }

    /// Lets the idle time begin now.
    #[inline]
    pub(super) fn restart(&self) {
        if self.limit != Pool::IDLE_TIMEOUT_DEFAULT {
            self.since.set(Some(Instant::now()));
        }
    }

    /// Returns whether a limit other than the default has passed.
    #[inline]
    pub(super) fn has_expired(&self) -> bool {
        self.since.get().is_some_and(|since| since.elapsed() >= self.limit)
    }

    /// Returns whether a connection that has been idle for this many ticks of the sweeper must be closed.
    pub(super) fn has_expired_after(&self, ticks: u32) -> bool {
        if self.since.get().is_some() { self.has_expired() } else { ticks >= IDLE_TICKS_MAX }
    }
}

/// Reads one parameter of `Keep-Alive`, such as `timeout=5`. `max=0` means that no further request is accepted.
fn announced_timeout(parameter: &[u8]) -> Option<Duration> {
    let (name, value) = str::from_utf8(parameter).ok()?.split_once('=')?;
    let value = value.trim().trim_matches('"');
    let name = name.trim();
    if name.eq_ignore_ascii_case("timeout") {
        let seconds = value.split_once('.').map_or(value, |(whole, _)| whole);
        seconds.parse().ok().map(Duration::from_secs)
    } else {
        (name.eq_ignore_ascii_case("max") && value == "0").then_some(Duration::ZERO)
    }
}

/// The number of ticks after which an idle connection is closed by default: at most a minute, at least a tick less.
pub(super) const IDLE_TICKS_MAX: u32 = Pool::IDLE_TIMEOUT_DEFAULT.as_secs() as u32;
/// How much earlier than announced a connection is given up; at most half of the time.
const MARGIN_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_ms(keep_alive: &str) -> u128 {
        let mut timer = IdleTimer::new(Pool::IDLE_TIMEOUT_DEFAULT);
        let mut headers = Headers::new();
        headers.append("keep-alive", keep_alive);
        timer.handle_response(&headers);
        timer.handle_response(&Headers::new());
        timer.limit.as_millis()
    }

    #[test]
    fn announced_timeout_shortens_the_limit_with_a_margin() {
        for (keep_alive, expected_ms) in [
            ("timeout=5", 4_000),
            ("max=100, Timeout = \"5\"", 4_000),
            ("timeout=2.5", 1_000),
            ("timeout=9, timeout=3", 2_000),
            ("timeout=1", 500),
            ("timeout=0", 0),
            ("timeout=5, max=0", 0),
        ] {
            assert_eq!(limit_ms(keep_alive), expected_ms, "{keep_alive}");
        }
    }

    #[test]
    fn longer_and_invalid_timeouts_change_nothing() {
        for keep_alive in
            ["timeout=600", "timeout=18446744073709551615", "timeout=-1", "timeout=", "5", "max=5"]
        {
            assert_eq!(limit_ms(keep_alive), 60_000, "{keep_alive}");
        }
    }
}
