//! A simulated process, whose tasks all end together.

use std::cell::{Cell, RefCell};
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Poll, Waker};

use graticule_node_runtime::task::{self, Task};
use tokio::task::LocalSet;
use tracing::Instrument;

/// A running process. Dropping it ends it like a power cut: all its tasks are dropped, including
/// detached ones.
///
/// Dropped values may still send packets, as QUIC connections do when they close. Crash the host first
/// to prevent that.
#[derive(Debug)]
pub struct Process {
    gate: Rc<Gate>,
    _task: Task,
}

/// Suspends a process while it is stalled.
#[derive(Debug, Default)]
struct Gate {
    /// The number of active stalls.
    stalls: Cell<u32>,
    waiting: RefCell<Option<Waker>>,
}

impl Process {
    /// Runs `main` and all tasks that it spawns on this thread. Log lines carry `name`.
    pub fn spawn(name: &str, main: impl Future<Output = ()> + 'static) -> Self {
        let tasks = LocalSet::new();
        tasks.spawn_local(main);
        let gate = Rc::new(Gate::default());
        let running = tasks.instrument(tracing::error_span!("process", name));
        Self { gate: Rc::clone(&gate), _task: task::spawn("process", gate.pass(running)) }
    }

    /// Stalls the process, as SIGSTOP does, or ends one stall. The process resumes when all stalls have
    /// ended. Its host keeps running and queues what it receives.
    pub fn stall(&self, stalled: bool) {
        let stalls = self.gate.stalls.get();
        self.gate.stalls.set(if stalled { stalls + 1 } else { stalls.saturating_sub(1) });
        if self.gate.stalls.get() == 0
            && let Some(waker) = self.gate.waiting.take()
        {
            waker.wake();
        }
    }
}

impl Gate {
    /// Polls `running` unless the process is stalled.
    async fn pass(self: Rc<Self>, running: impl Future<Output = ()>) {
        let mut running = pin!(running);
        poll_fn(|cx| {
            if self.stalls.get() > 0 {
                self.waiting.replace(Some(cx.waker().clone()));
                return Poll::Pending;
            }
            running.as_mut().poll(cx)
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;
    use crate::Simulation;

    /// Returns a process that increments a counter every 10 ms, and the counter.
    fn ticker() -> (Process, Rc<Cell<u32>>) {
        let ticks = Rc::new(Cell::new(0));
        let counted = Rc::clone(&ticks);
        let process = Process::spawn("ticker", async move {
            loop {
                sleep(Duration::from_millis(10)).await;
                counted.set(counted.get() + 1);
            }
        });
        (process, ticks)
    }

    #[test]
    fn detached_tasks_end_with_their_process() {
        Simulation::run(1, |_| async {
            let ticks = Rc::new(Cell::new(0));
            let counted = Rc::clone(&ticks);
            let process = Process::spawn("ticker", async move {
                task::spawn_detached("ticks", async move {
                    loop {
                        sleep(Duration::from_millis(10)).await;
                        counted.set(counted.get() + 1);
                    }
                });
            });
            sleep(Duration::from_millis(105)).await;
            assert_eq!(ticks.get(), 10, "the detached task outlives the main future");
            drop(process);
            sleep(Duration::from_secs(1)).await;
            assert_eq!(ticks.get(), 10);
            assert_eq!(Rc::strong_count(&ticks), 1, "the task was dropped");
        })
        .unwrap();
    }

    #[test]
    fn a_stalled_process_pauses_and_resumes() {
        Simulation::run(1, |_| async {
            let (process, ticks) = ticker();
            sleep(Duration::from_millis(105)).await;
            process.stall(true);
            sleep(Duration::from_secs(1)).await;
            assert_eq!(ticks.get(), 10);
            process.stall(false);
            sleep(Duration::from_millis(105)).await;
            assert_eq!(ticks.get(), 10 + 1 + 10, "the timer that expired during the stall fires at once");
        })
        .unwrap();
    }

    #[test]
    fn a_process_stalled_twice_resumes_after_both_stalls() {
        Simulation::run(1, |_| async {
            let (process, ticks) = ticker();
            for stalled in [true, true, false] {
                process.stall(stalled);
                sleep(Duration::from_millis(105)).await;
                assert_eq!(ticks.get(), 0);
            }
            process.stall(false);
            sleep(Duration::from_millis(105)).await;
            assert_eq!(ticks.get(), 10, "it starts when it resumes");
        })
        .unwrap();
    }
}
