//! Detects a client that withholds flow-control credit for a response. Its connection may be healthy, so the timeout
//! of writes does not apply.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

use crate::ingress::upload::UploadProgress;

/// Expires when a response has waited for `limit`, and nothing of the request has arrived meanwhile. Many clients
/// read a response only after they have sent their whole request.
pub(super) struct StallTimer<'a> {
    limit: Duration,
    upload: Option<&'a UploadProgress>,
    /// Created when the response first has to wait.
    alarm: Option<Pin<Box<Sleep>>>,
    /// The bytes that were uploaded when the alarm was set; `None` unless the response waits.
    uploaded: Option<u64>,
}

impl<'a> StallTimer<'a> {
    pub(super) fn new(limit: Duration, upload: Option<&'a UploadProgress>) -> Self {
        Self { limit, upload, alarm: None, uploaded: None }
    }

    /// Records that the response has made progress.
    pub(super) fn stop(&mut self) {
        self.uploaded = None;
    }

    /// Starts the timer unless it runs, and completes when it expires.
    pub(super) fn poll_expired(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let uploaded = Some(self.upload.map_or(0, UploadProgress::bytes));
        let alarm = self.alarm.get_or_insert_with(|| Box::pin(sleep(self.limit)));
        loop {
            if self.uploaded.is_some() {
                ready!(alarm.as_mut().poll(cx));
            }
            if std::mem::replace(&mut self.uploaded, uploaded) == uploaded {
                return Poll::Ready(());
            }
            alarm.as_mut().reset(Instant::now() + self.limit);
        }
    }
}
