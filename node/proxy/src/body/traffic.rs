//! Counts the bytes that have passed in each direction of one request.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

/// Byte counts of a request's body and of its response's body. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct Traffic(Rc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    up: Cell<u64>,
    down: Cell<u64>,
    /// Since when the request's body is awaited, if it is.
    awaited_since: Cell<Option<Instant>>,
    /// How long it was awaited before that.
    awaited: Cell<Duration>,
    has_upload_failed: Cell<bool>,
}

impl Traffic {
    /// Returns the number of bytes read from the request's body.
    pub fn up(&self) -> u64 {
        self.0.up.get()
    }

    /// Returns the number of bytes of the response's body that were passed on.
    pub fn down(&self) -> u64 {
        self.0.down.get()
    }

    /// Returns whether the last poll of the request's body is still waiting for data.
    pub(crate) fn is_upload_awaited(&self) -> bool {
        self.0.awaited_since.get().is_some()
    }

    pub(crate) fn has_upload_failed(&self) -> bool {
        self.0.has_upload_failed.get()
    }

    /// Returns whether the request's body may be the reason why a backend does not respond.
    pub(crate) fn may_explain_wait(&self) -> bool {
        self.is_upload_awaited() || self.has_upload_failed() || self.up() > TIMED_UPLOAD_BYTES_MAX
    }

    /// Records that the request's body has broken off.
    pub(crate) fn fail_upload(&self) {
        self.0.has_upload_failed.set(true);
    }

    /// Returns how long the request's body has been awaited in total.
    pub(crate) fn upload_wait(&self) -> Duration {
        self.0.awaited.get() + self.0.awaited_since.get().map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Records one poll of the request's body: the number of bytes that it yielded, or `None` if it is
    /// pending.
    pub(crate) fn count_up(&self, bytes: Option<usize>) {
        if bytes.is_some() {
            self.stop_awaiting_upload();
        } else if !self.is_upload_awaited() {
            self.0.awaited_since.set(Some(Instant::now()));
        }
        self.0.up.set(self.up() + bytes.unwrap_or_default() as u64);
    }

    /// Records that data of the request's body waits to be sent, so that no more of it is awaited. Must
    /// be called if a reader has polled the body for more than it returns.
    pub(crate) fn stop_awaiting_upload(&self) {
        if let Some(since) = self.0.awaited_since.take() {
            self.0.awaited.set(self.0.awaited.get() + since.elapsed());
        }
    }

    /// Records that `bytes` more bytes of the response's body were passed on.
    pub(crate) fn count_down(&self, bytes: usize) {
        self.0.down.set(self.down() + bytes as u64);
    }
}

/// The latency of a longer upload depends on its length.
const TIMED_UPLOAD_BYTES_MAX: u64 = 256 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_time_without_data_counts_as_waiting_for_the_upload() {
        let traffic = Traffic::default();
        for bytes in [None, None, Some(1), Some(1), None] {
            traffic.count_up(bytes);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(traffic.upload_wait(), Duration::from_secs(3));
    }
}
