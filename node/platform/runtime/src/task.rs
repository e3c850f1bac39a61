//! Spawns tasks on the current thread's runtime. All tasks are spawned here, so that every panic is
//! reported.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use pin_project_lite::pin_project;
use tokio::task::JoinHandle;

mod background;
mod drop_queue;
mod polls;
mod slices;

pub use background::{Background, Panicked};
pub use drop_queue::DropQueue;
pub use polls::Polls;
use polls::TaskPolls;
pub use slices::poll_slice;

/// The threads that run a node's workers, long computations and log writers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Threads {
    /// One thread each.
    Own,
    /// All on the thread that starts the node: for simulations.
    This,
}

/// A handle of a task. Dropping it aborts the task.
#[derive(Debug)]
pub struct Task(JoinHandle<()>);

impl Task {
    /// Returns whether the task has finished or panicked.
    pub fn has_ended(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Runs `future` on this thread's runtime to completion.
pub fn spawn_detached(name: &'static str, future: impl Future<Output = ()> + 'static) {
    drop(spawn_watched(name, future));
}

/// Runs `future` on this thread's runtime until it completes or the handle is dropped.
pub fn spawn(name: &'static str, future: impl Future<Output = ()> + 'static) -> Task {
    Task(spawn_watched(name, future))
}

/// Ends the task of this thread that `waker` wakes. Its future is dropped when the runtime next polls
/// the task. For callers that have the waker of a task but no handle.
pub fn abort_by_waker(waker: &Waker) {
    ENDING.with_borrow_mut(|ending| {
        ending.push(AbortedTask { task: waker.clone(), polls_left: ENDING_POLLS_MAX });
    });
    ANY_ENDING.set(true);
    waker.wake_by_ref();
}

/// Ends the calling task when `event` completes, unless the result has been dropped. `event` has a task of its own, so
/// that it is not polled at every step of the caller.
pub async fn abort_on(name: &'static str, event: impl Future<Output = ()> + 'static) -> Task {
    let caller = std::future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
    spawn(name, async move {
        event.await;
        abort_by_waker(&caller);
    })
}

/// A task that ends when it is polled next.
struct AbortedTask {
    task: Waker,
    /// The number of polls after which this entry is dropped, because its task must have ended before.
    polls_left: u32,
}

/// Returns whether the task that is about to be polled must end instead.
fn is_ending(waker: &Waker) -> bool {
    ENDING.with_borrow_mut(|ending| {
        let found = ending.iter().position(|ending| ending.task.will_wake(waker));
        found.map(|at| ending.swap_remove(at));
        for ending in ending.iter_mut() {
            ending.polls_left -= 1;
        }
        ending.retain(|ending| ending.polls_left > 0);
        ANY_ENDING.set(!ending.is_empty());
        found.is_some()
    })
}

thread_local! {
    static ENDING: RefCell<Vec<AbortedTask>> = const { RefCell::new(Vec::new()) };
    /// Whether `ENDING` has entries. Read before each poll of each task.
    static ANY_ENDING: Cell<bool> = const { Cell::new(false) };
}

/// More than the number of tasks that can be polled before one that was woken.
const ENDING_POLLS_MAX: u32 = 100_000;

fn spawn_watched(name: &'static str, future: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    tokio::task::spawn_local(Watched { name, polls: TaskPolls::of(name), future })
}

pin_project! {
    /// Reports a panic of its future under `name`, and measures the future's polls if `polls` is set. An
    /// async block would hold the future twice.
    struct Watched<F> {
        name: &'static str,
        polls: Option<Arc<TaskPolls>>,
        #[pin]
        future: F,
    }
}

impl<F: Future<Output = ()>> Future for Watched<F> {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if ANY_ENDING.get() && is_ending(cx.waker()) {
            return Poll::Ready(());
        }
        let this = self.project();
        // Not for drops of the future: a task that is dropped because another one panics has not
        // panicked itself.
        reporting_panics(this.name, || match this.polls {
            Some(polls) => polls.measure(|| this.future.poll(cx)),
            None => this.future.poll(cx),
        })
    }
}

/// Runs `work`, and reports a panic under `name`.
fn reporting_panics<T>(name: &'static str, work: impl FnOnce() -> T) -> T {
    let guard = PanicReport(name);
    let result = work();
    std::mem::forget(guard);
    result
}

/// Reports its task when it is dropped by unwinding.
struct PanicReport(&'static str);

impl Drop for PanicReport {
    fn drop(&mut self) {
        if std::thread::panicking() {
            PANICS.fetch_add(1, Ordering::Relaxed);
            tracing::error!(task = self.0, "task panicked; continuing without it");
        }
    }
}

/// Returns the number of tasks of this process that have panicked.
pub fn panics() -> u64 {
    PANICS.load(Ordering::Relaxed)
}

static PANICS: AtomicU64 = AtomicU64::new(0);

/// Creates a single-threaded runtime that supports [`spawn`].
pub fn local_runtime() -> std::io::Result<tokio::runtime::LocalRuntime> {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .event_interval(TASKS_BETWEEN_EVENTS)
        .build_local(tokio::runtime::LocalOptions::default())
}

/// The number of tasks that a busy runtime polls before it checks its sockets. This is twice the
/// library's default, because more events at once result in fewer and longer writes. An idle runtime
/// checks whenever no task is ready.
const TASKS_BETWEEN_EVENTS: u32 = 128;
