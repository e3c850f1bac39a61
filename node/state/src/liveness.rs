//! Checks the liveness of workers, for the supervisor of the process.

use std::convert::Infallible;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::watch;

/// Liveness checks that each worker answers on its own thread, as long as all of its tasks run.
#[derive(Debug)]
pub struct WorkerLiveness {
    pings: watch::Sender<u64>,
    /// The number of the last check that each worker has answered.
    pongs: Box<[AtomicU64]>,
}

impl WorkerLiveness {
    /// Creates the state for `workers` workers.
    pub(super) fn new(workers: usize) -> Self {
        Self { pings: watch::Sender::new(0), pongs: (0..workers).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Checks all workers, and returns the indices of those that do not answer within `limit`.
    pub async fn silent(&self, limit: Duration) -> Vec<usize> {
        self.pings.send_modify(|ping| *ping += 1);
        let ping = *self.pings.borrow();
        let silent = || {
            let answers = self.pongs.iter().enumerate();
            answers.filter(|(_, answer)| answer.load(Ordering::Acquire) < ping).map(|(at, _)| at)
        };
        let everybody = async {
            while silent().next().is_some() {
                tokio::time::sleep(LOOK_INTERVAL.min(limit)).await;
            }
        };
        // After a timeout, the list contains the workers that have not answered.
        let _ = tokio::time::timeout(limit, everybody).await;
        silent().collect()
    }

    /// Answers each check as `worker` if `is_well` returns true.
    pub async fn answer(&self, worker: usize, is_well: impl Fn() -> bool) -> Infallible {
        let mut pings = self.pings.subscribe();
        // Never fails, because `self` holds the sender.
        while pings.changed().await.is_ok() {
            let ping = *pings.borrow_and_update();
            if let Some(answer) = self.pongs.get(worker).filter(|_| is_well()) {
                answer.store(ping, Ordering::Release);
            }
        }
        std::future::pending().await
    }
}

const LOOK_INTERVAL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use graticule_node_link::testing::run;
    use graticule_node_runtime::task;

    use super::*;

    #[test]
    fn unresponsive_and_unhealthy_workers_are_returned() {
        run(async {
            let liveness = Rc::new(WorkerLiveness::new(3));
            let well = Rc::new(Cell::new(true));
            let answering: Vec<_> = [0, 2]
                .map(|worker| {
                    let liveness = Rc::clone(&liveness);
                    let well = Rc::clone(&well);
                    task::spawn("worker", async move {
                        let _: Infallible = liveness.answer(worker, || worker == 0 || well.get()).await;
                    })
                })
                .into();
            // Lets both workers wait for a check.
            tokio::task::yield_now().await;
            let limit = Duration::from_millis(60);
            assert_eq!(liveness.silent(limit).await, [1]);
            well.set(false);
            assert_eq!(liveness.silent(limit).await, [1, 2]);
            well.set(true);
            assert_eq!(liveness.silent(limit).await, [1]);
            drop(answering);
            assert_eq!(liveness.silent(limit).await, [0, 1, 2]);
        });
    }
}
