//! Limits how long a backend may take to begin its response, not counting the time in which the client
//! has to act.

use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

use super::uploads::UploadProgress;

/// A timer for responses. Resetting one costs less than creating another.
pub(super) type Alarm = Pin<Box<Sleep>>;

/// The timeout of one response. It begins when this is created.
pub(super) struct ResponseTimeout {
    alarm: Alarm,
    deadline: Instant,
    limit: Duration,
    progress: Option<Rc<UploadProgress>>,
}

impl ResponseTimeout {
    /// Creates the timeout of a request whose body has this progress. `alarm` is that of an earlier one.
    pub(super) fn new(limit: Duration, progress: Option<Rc<UploadProgress>>, alarm: Option<Alarm>) -> Self {
        let deadline = Instant::now() + limit;
        let mut alarm = alarm.unwrap_or_else(|| Box::pin(tokio::time::sleep_until(deadline)));
        // An alarm that fires too early is reset. That is rare, while resetting it for each request costs
        // time.
        if alarm.is_elapsed() || alarm.deadline() > deadline {
            alarm.as_mut().reset(deadline);
        }
        Self { alarm, deadline, limit, progress }
    }

    /// Completes if the backend has to act and did not for the time limit.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while self.alarm.as_mut().poll(cx).is_ready() {
            let progress = self.progress.as_ref();
            let deadline = progress.map_or(self.deadline, |progress| progress.deadline(self.limit));
            if deadline <= Instant::now() {
                return Poll::Ready(());
            }
            self.alarm.as_mut().reset(deadline);
        }
        Poll::Pending
    }

    /// Returns the timer for another request.
    pub(super) fn into_alarm(self) -> Alarm {
        self.alarm
    }
}
