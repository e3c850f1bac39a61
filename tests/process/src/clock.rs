//! The system clocks, which only tests read directly.

use std::time::{Instant, SystemTime};

/// Returns the time of the monotonic clock.
#[expect(clippy::disallowed_methods, reason = "tests run in real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Returns the wall-clock time, by which the validity of certificates is checked.
#[expect(clippy::disallowed_methods, reason = "tests run in real time")]
pub fn wall() -> SystemTime {
    SystemTime::now()
}
