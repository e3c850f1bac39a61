//! Tests which bodies are monitored.

use super::*;

#[test]
fn unmonitored_bodies_fit_into_remaining_window() {
    let all = UNWATCHED_BYTES_MAX * u64::from(REQUEST_STREAMS_MAX);
    assert!(all <= u64::from(CONNECTION_WINDOW_BYTES) / 8);
    assert!(!Backlog::is_for(BodyLength::Known(UNWATCHED_BYTES_MAX)));
    assert!(Backlog::is_for(BodyLength::Known(UNWATCHED_BYTES_MAX + 1)));
    assert!(Backlog::is_for(BodyLength::Unknown));
}
