//! Runs a service of the control runtime in a named task, and restarts it after a panic.

use std::rc::Rc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use graticule_node_runtime::task::{self, Task};
use tokio::sync::oneshot;
use tokio::time::sleep;

/// Runs a service with its `handles` until the task is dropped. A service may return if it has nothing to do.
///
/// The task ends only if the service keeps panicking, which makes the node unhealthy for its watchdog. Use
/// [`task::spawn`] for a service that cannot resume with what an interrupted run has left.
pub fn supervise<H: 'static>(name: &'static str, handles: H, run: impl AsyncFn(&H) + 'static) -> Task {
    let service = Rc::new((handles, run));
    let start = move || -> LocalBoxFuture<'static, ()> {
        let service = Rc::clone(&service);
        Box::pin(async move {
            let (handles, run) = &*service;
            run(handles).await;
        })
    };
    spawn_supervisor(name, Box::new(start))
}

fn spawn_supervisor(name: &'static str, start: Box<dyn Fn() -> LocalBoxFuture<'static, ()>>) -> Task {
    task::spawn(name, async move {
        for restarts in 0..=RESTARTS_MAX {
            if restarts > 0 {
                sleep(RESTART_PAUSE).await;
                tracing::warn!(task = name, restarts, "restarting a service after a panic");
            }
            let (sender, returned) = oneshot::channel();
            let running = start();
            let _task = task::spawn(name, async move {
                running.await;
                // Fails if the node is stopping.
                let _ = sender.send(());
            });
            if returned.await.is_ok() {
                std::future::pending::<()>().await;
            }
        }
        tracing::error!(task = name, "service keeps panicking; restart the node");
    })
}

const RESTARTS_MAX: u32 = 5;
const RESTART_PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use tokio::task::LocalSet;

    use super::*;

    /// Returns how often a service runs whose first runs panic, and whether its task has ended.
    async fn outcome(panics: u32) -> (u32, bool) {
        let runs = Rc::new(Cell::new(0));
        let task = supervise("test", Rc::clone(&runs), async move |runs| {
            runs.set(runs.get() + 1);
            assert!(runs.get() > panics, "the service fails on purpose");
        });
        sleep(Duration::from_hours(1)).await;
        (runs.get(), task.has_ended())
    }

    #[tokio::test(start_paused = true)]
    async fn service_is_restarted_only_after_a_panic_and_not_forever() {
        for (panics, expected) in [(0, (1, false)), (2, (3, false)), (u32::MAX, (6, true))] {
            assert_eq!(LocalSet::new().run_until(outcome(panics)).await, expected, "{panics}");
        }
    }
}
