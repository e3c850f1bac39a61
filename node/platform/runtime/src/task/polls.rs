//! Measures how long tasks block their thread, in CPU time, so that a busy machine does not count
//! against them.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::RecentMax;
use parking_lot::Mutex;

use crate::world::Clock;

/// The longest polls of one thread's tasks, by the tasks' names.
#[derive(Debug)]
pub struct Polls {
    clock: Arc<dyn Clock>,
    /// Locked by readers and to add a name, never to record a poll.
    tasks: Mutex<BTreeMap<&'static str, Arc<TaskPolls>>>,
}

/// The longest polls of the tasks with one name.
#[derive(Debug)]
pub(super) struct TaskPolls {
    name: &'static str,
    clock: Arc<dyn Clock>,
    longest: RecentMax,
}

/// Measures the tasks that this thread spawns.
struct Meter {
    polls: Arc<Polls>,
    known: BTreeMap<&'static str, Arc<TaskPolls>>,
}

thread_local! {
    static METER: RefCell<Option<Meter>> = const { RefCell::new(None) };
}

impl Polls {
    /// Creates an empty record.
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self { clock, tasks: Mutex::default() }
    }

    /// Measures every task that this thread spawns from now on.
    pub fn measure(self: &Arc<Self>) {
        let meter = Meter { polls: Arc::clone(self), known: BTreeMap::new() };
        METER.set(Some(meter));
    }

    /// Returns the CPU time of the longest poll in the last minute for each task name; zero if it was
    /// below 0.1 ms.
    pub fn longest(&self) -> Vec<(&'static str, Duration)> {
        let now = self.clock.now();
        let tasks = self.tasks.lock();
        tasks.values().map(|task| (task.name, task.longest.get(now))).collect()
    }

    fn of(&self, name: &'static str) -> Arc<TaskPolls> {
        let fresh = || TaskPolls { name, clock: Arc::clone(&self.clock), longest: RecentMax::default() };
        let mut tasks = self.tasks.lock();
        Arc::clone(tasks.entry(name).or_insert_with(|| Arc::new(fresh())))
    }
}

impl TaskPolls {
    /// Returns the record for `name` if this thread's tasks are measured.
    pub(super) fn of(name: &'static str) -> Option<Arc<Self>> {
        METER.with_borrow_mut(|meter| {
            let Meter { polls, known } = meter.as_mut()?;
            Some(Arc::clone(known.entry(name).or_insert_with(|| polls.of(name))))
        })
    }

    /// Polls a task and records how much CPU time that took.
    pub(super) fn measure<T>(&self, poll: impl FnOnce() -> T) -> T {
        let cpu_before = self.clock.thread_cpu_time();
        let polled = poll();
        let took = self.clock.thread_cpu_time().saturating_sub(cpu_before);
        // Nearly all polls are shorter, and do not need the time of the other clock.
        if took >= RECORDED_MIN && self.longest.record(took, self.clock.now()) && took > POLL_CPU_MAX {
            let cpu_ms = took.as_millis() as u64;
            tracing::warn!(task = self.name, cpu_ms, "task blocked the control runtime");
        }
        polled
    }
}

/// The CPU time that one poll on the control runtime may take. Peers suspect a node after 150 ms of
/// silence.
const POLL_CPU_MAX: Duration = Duration::from_millis(10);
const RECORDED_MIN: Duration = Duration::from_micros(100);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::SystemTime;

    use graticule_node_atomics::Moment;

    use super::*;
    use crate::task;

    /// A clock with a thread time that advances on demand, and other times that never change.
    #[derive(Debug, Default)]
    struct ThreadClock(AtomicU64);

    impl ThreadClock {
        fn spend(&self, ms: u64) {
            self.0.fetch_add(ms, Ordering::Relaxed);
        }
    }

    impl Clock for ThreadClock {
        fn now(&self) -> Moment {
            Moment::from_millis(1_000)
        }

        fn wall(&self) -> SystemTime {
            SystemTime::UNIX_EPOCH
        }

        fn cpu_time(&self) -> Duration {
            Duration::ZERO
        }

        fn thread_cpu_time(&self) -> Duration {
            Duration::from_millis(self.0.load(Ordering::Relaxed))
        }
    }

    #[test]
    fn longest_poll_is_recorded_by_task_name_without_time_between_polls() {
        task::local_runtime().unwrap().block_on(async {
            let clock = Arc::new(ThreadClock::default());
            let polls = Arc::new(Polls::new(Arc::clone(&clock) as Arc<dyn Clock>));
            task::spawn_detached("before", async {});
            polls.measure();
            for polls_ms in [[3, 40], [7, 5]] {
                let spending = Arc::clone(&clock);
                task::spawn_detached("busy", async move {
                    for ms in polls_ms {
                        spending.spend(ms);
                        tokio::task::yield_now().await;
                    }
                });
            }
            task::spawn_detached("idle", async {});
            clock.spend(1_000);
            tokio::time::sleep(Duration::from_millis(5)).await;
            assert_eq!(polls.longest(), [("busy", Duration::from_millis(40)), ("idle", Duration::ZERO)]);
        });
    }

    #[test]
    fn system_clock_counts_cpu_time_of_calling_thread_only() {
        let clock = crate::world::World::system().clock;
        let cpu_before = clock.thread_cpu_time();
        std::thread::scope(|scope| {
            scope.spawn(|| while clock.thread_cpu_time() < Duration::from_millis(50) {});
        });
        let waited = clock.thread_cpu_time().saturating_sub(cpu_before);
        assert!(waited < Duration::from_millis(50), "{waited:?}");
    }
}
