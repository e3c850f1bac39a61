//! Runs long computations outside of a runtime: on a separate thread, or in place if everything runs on
//! one thread.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use tokio::sync::{mpsc, oneshot};

use super::{Threads, reporting_panics};
use crate::os::{Native, Os};

/// Runs jobs one after the other, on a thread with a lower priority than all others of the process.
#[derive(Debug)]
pub struct Background {
    name: &'static str,
    /// `None` if jobs run in place.
    jobs: Option<mpsc::Sender<Job>>,
}

/// The error of a job that has panicked. The panic is already reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a background job has panicked")]
pub struct Panicked;

type Job = Box<dyn FnOnce() + Send>;

impl Background {
    /// Starts the thread. It ends when this value is dropped and the last job is done.
    pub fn start(name: &'static str, threads: Threads) -> io::Result<Self> {
        Self::start_with_niceness(name, threads, NICENESS)
    }

    /// Like [`start`](Self::start), but with the normal priority: for jobs that others wait for. New documents are among
    /// them, because they may be what ends an overload.
    pub fn start_urgent(name: &'static str, threads: Threads) -> io::Result<Self> {
        Self::start_with_niceness(name, threads, 0)
    }

    fn start_with_niceness(name: &'static str, threads: Threads, niceness: i32) -> io::Result<Self> {
        if threads == Threads::This {
            return Ok(Self { name, jobs: None });
        }
        let (jobs, mut received) = mpsc::channel::<Job>(JOBS_MAX);
        std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            Native::lower_thread_priority(niceness);
            while let Some(job) = received.blocking_recv() {
                // The panic was already reported, and the caller of `run` receives `Panicked`.
                let _ = catch_unwind(AssertUnwindSafe(job));
            }
        })?;
        Ok(Self { name, jobs: Some(jobs) })
    }

    /// Runs `job` and returns its result. A panic on the thread is reported under the thread's name.
    pub async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let Some(jobs) = &self.jobs else { return Ok(job()) };
        let (done, result) = oneshot::channel();
        let name = self.name;
        // The result is dropped if the caller has stopped waiting for it.
        jobs.send(Box::new(move || drop(done.send(reporting_panics(name, job)))))
            .await
            .map_err(|_| Panicked)?;
        result.await.map_err(|_| Panicked)
    }
}

/// The maximum number of queued jobs.
const JOBS_MAX: usize = 16;
/// Added to the thread's nice value. Each thread with the normal value gets nine times as much CPU time
/// if it needs that.
const NICENESS: i32 = 10;

#[cfg(test)]
mod tests {
    use rustix::process::getpriority_process;

    use super::*;

    #[tokio::test]
    #[cfg_attr(any(not(target_os = "linux"), feature = "portable"), ignore = "needs thread priorities")]
    async fn jobs_run_on_another_thread_with_lower_priority() {
        let background = Background::start("test", Threads::Own).unwrap();
        let here = std::thread::current().id();
        let niceness = || getpriority_process(None).unwrap();
        let before = niceness();
        let there = background.run(move || (std::thread::current().id(), niceness()));
        let (thread, lowered) = there.await.unwrap();
        assert_ne!(thread, here);
        assert_eq!(
            (lowered, niceness()),
            ((before + NICENESS).min(19), before),
            "this thread keeps its priority"
        );
    }

    #[tokio::test]
    async fn urgent_jobs_keep_the_priority_of_the_process() {
        let background = Background::start_urgent("test", Threads::Own).unwrap();
        let niceness = || getpriority_process(None).unwrap();
        assert_eq!(background.run(niceness).await, Ok(niceness()));
    }

    #[tokio::test]
    async fn jobs_run_after_one_has_panicked() {
        let background = Background::start("test", Threads::Own).unwrap();
        let before = crate::task::panics();
        assert_eq!(background.run(|| panic!("on purpose")).await, Err::<(), _>(Panicked));
        assert!(crate::task::panics() > before);
        assert_eq!(background.run(|| 2).await, Ok(2));
    }

    #[tokio::test]
    async fn job_runs_in_place_without_threads() {
        let background = Background::start("test", Threads::This).unwrap();
        let here = std::thread::current().id();
        assert_eq!(background.run(|| std::thread::current().id()).await, Ok(here));
    }
}
