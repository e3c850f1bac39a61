//! A timer that detects when the other end of a connection has stopped reading the output that waits for it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep};

/// Expires when output has waited for a limit, and the peer has sent nothing meanwhile. Its sending counts because
/// many clients read a response only after they have sent their whole request.
#[derive(Debug)]
pub struct StallTimer {
    limit: Duration,
    /// Created when output first has to wait.
    alarm: Option<Pin<Box<Sleep>>>,
    /// The bytes that were received when the alarm was set; `None` unless output waits.
    received: Option<u64>,
}

impl StallTimer {
    /// Creates a timer that does not run yet.
    pub fn new(limit: Duration) -> Self {
        Self { limit, alarm: None, received: None }
    }

    /// Records that the peer has taken some output.
    #[inline]
    pub fn stop(&mut self) {
        self.received = None;
    }

    /// Starts the timer unless it runs, and completes when it expires. `received` counts all bytes from the peer.
    pub fn poll_expired(&mut self, received: u64, cx: &mut Context<'_>) -> Poll<()> {
        let alarm = self.alarm.get_or_insert_with(|| Box::pin(sleep(self.limit)));
        loop {
            if self.received.is_some() {
                ready!(alarm.as_mut().poll(cx));
            }
            if self.received.replace(received) == Some(received) {
                return Poll::Ready(());
            }
            alarm.as_mut().reset(Instant::now() + self.limit);
        }
    }
}
