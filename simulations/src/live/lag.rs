//! Measures how late timers are on this machine, because the processes share its cores with other
//! programs.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::run::recorder::EventRecorder;

/// The maximum delay so far.
pub(super) type Latest = Rc<Cell<Duration>>;

/// Measures until the task is dropped, and records delays long enough for nodes to suspect each other.
pub(super) async fn watch(latest: Latest, recorder: EventRecorder) {
    loop {
        let began = Instant::now();
        sleep(INTERVAL).await;
        let late = began.elapsed().saturating_sub(INTERVAL);
        latest.set(late.max(latest.get()));
        if late >= REPORTED_LAG_MIN {
            recorder.note("log", "-", format!("timers on this machine were {} ms late", late.as_millis()));
        }
    }
}

const INTERVAL: Duration = Duration::from_millis(20);
/// Shorter than the shortest time after which nodes suspect each other.
pub(super) const REPORTED_LAG_MIN: Duration = Duration::from_millis(100);
