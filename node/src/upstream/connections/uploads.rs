//! The request bodies that one HTTP/2 connection sends, and the tasks that send them.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::Future;
use std::rc::{Rc, Weak};
use std::time::Duration;

use tokio::time::Instant;

use crate::task::{self, End, Task};

/// The progress of a request body: whether the client or the backend has to act next.
pub(super) struct UploadProgress {
    turn: Cell<Turn>,
    has_ended: Cell<bool>,
    /// The shared connection that the body will be sent on, until sending begins.
    connection: Cell<Weak<ConnectionTasks>>,
    /// Ends the task that sends the body, if it was not sent at once.
    sender: Cell<Option<End>>,
}

/// A connection's handle to a body, dropped when the connection needs no more of it.
#[derive(Debug)]
pub(super) struct UploadHandle(pub(super) Rc<UploadProgress>);

/// A request's handle to its body. Dropping it stops the upload.
#[derive(Debug)]
pub(super) struct UploadGuard(Option<Rc<UploadProgress>>);

#[derive(Debug, Clone, Copy)]
enum Turn {
    /// Waiting for the client to send the next chunk.
    Client,
    /// Waiting for the backend since then.
    Backend(Instant),
}

impl fmt::Debug for UploadProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UploadProgress").field("turn", &self.turn).finish_non_exhaustive()
    }
}

impl UploadProgress {
    /// Creates the progress of a body that was not polled yet.
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self {
            turn: Cell::new(Turn::Backend(Instant::now())),
            has_ended: Cell::default(),
            connection: Cell::default(),
            sender: Cell::default(),
        })
    }

    /// Records that the connection has room for more of the body, but there is none yet.
    pub(super) fn set_awaiting_client(&self) {
        self.turn.set(Turn::Client);
    }

    /// Records that the connection has taken a chunk of the body, or its end.
    pub(super) fn set_awaiting_backend(&self) {
        self.turn.set(Turn::Backend(Instant::now()));
    }

    /// Records that the body is about to be sent on a shared connection.
    pub(super) fn set_connection(&self, connection: &Rc<ConnectionTasks>) {
        self.set_awaiting_backend();
        self.connection.set(Rc::downgrade(connection));
    }

    /// Sets the handle that ends the task which sends the rest of the body.
    pub(super) fn set_sender(&self, sender: End) {
        self.sender.set(Some(sender));
    }

    /// Returns whether sending has ended: the body is complete, or its stream was closed.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.get()
    }

    /// Returns whether the backend has to read more of the body.
    pub(super) fn waits_for_backend(&self) -> bool {
        matches!(self.turn.get(), Turn::Backend(_)) && !self.has_ended()
    }

    /// Returns whether the backend has not read more of the body for longer than [`BLOCKED_AFTER`].
    pub(super) fn is_blocked(&self) -> bool {
        match self.turn.get() {
            Turn::Client => false,
            Turn::Backend(since) => !self.has_ended() && since.elapsed() > BLOCKED_AFTER,
        }
    }

    pub(super) fn deadline(&self, limit: Duration) -> Instant {
        match self.turn.get() {
            Turn::Client => Instant::now() + limit,
            Turn::Backend(since) => since + limit,
        }
    }
}

impl UploadHandle {
    /// Records that the connection polls for more of the body.
    pub(super) fn ask(&self) {
        if let Some(connection) = self.0.connection.take().upgrade() {
            connection.begin(Rc::clone(&self.0));
        }
        self.0.set_awaiting_client();
    }
}

impl Drop for UploadHandle {
    fn drop(&mut self) {
        self.0.has_ended.set(true);
    }
}

impl UploadGuard {
    /// Creates a handle to a request's body, if it has one.
    pub(super) fn new(body: Option<Rc<UploadProgress>>) -> Self {
        Self(body)
    }
}

impl Drop for UploadGuard {
    /// Otherwise, the HTTP library would wait for ever to send the body, and the backend to receive it.
    fn drop(&mut self) {
        let sender = self.0.as_ref().and_then(|body| body.sender.take());
        sender.into_iter().for_each(End::now);
    }
}

/// The tasks of one connection, which end when this is dropped. Otherwise, the HTTP library would keep
/// the connection for as long as any of them waits for the backend.
#[derive(Default)]
pub(super) struct ConnectionTasks {
    tasks: RefCell<Vec<Task>>,
    /// The bodies that these tasks send.
    bodies: RefCell<Vec<Rc<UploadProgress>>>,
    /// The body that the HTTP library has begun to send. Unless it is sent at once, the next task sends
    /// the rest.
    begun: Cell<Option<Rc<UploadProgress>>>,
}

/// Runs the tasks of one connection on this thread's runtime.
#[derive(Debug, Clone)]
pub(super) struct ConnectionExecutor(Weak<ConnectionTasks>);

impl fmt::Debug for ConnectionTasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConnectionTasks").field("tasks", &self.tasks.borrow().len()).finish_non_exhaustive()
    }
}

impl ConnectionTasks {
    /// Returns the executor that adds tasks to this.
    pub(super) fn executor(self: &Rc<Self>) -> ConnectionExecutor {
        ConnectionExecutor(Rc::downgrade(self))
    }

    /// Records that the HTTP library polls a body for the first time.
    pub(super) fn begin(&self, body: Rc<UploadProgress>) {
        self.begun.set(Some(body));
    }

    /// Returns whether a body has waited for the backend for so long that others would be delayed.
    pub(super) fn is_blocked(&self) -> bool {
        let mut bodies = self.bodies.borrow_mut();
        bodies.retain(|body| !body.has_ended());
        bodies.iter().any(|body| body.is_blocked())
    }

    /// Records that `task` sends `body`.
    fn send(&self, body: Rc<UploadProgress>, task: &Task) {
        body.set_sender(task.end());
        self.track_body(body);
    }

    /// Tracks a body that is being sent.
    pub(super) fn track_body(&self, body: Rc<UploadProgress>) {
        push(&mut self.bodies.borrow_mut(), body, |body| body.has_ended());
    }
}

impl<F: Future<Output = ()> + 'static> hyper::rt::Executor<F> for ConnectionExecutor {
    fn execute(&self, future: F) {
        let Some(running) = self.0.upgrade() else { return };
        let task = task::spawn("backend stream", future);
        if let Some(body) = running.begun.take().filter(|body| !body.has_ended()) {
            running.send(body, &task);
        }
        push(&mut running.tasks.borrow_mut(), task, Task::has_ended);
    }
}

/// Adds an element. Ended ones are removed whenever the vector is twice as long as after the last
/// removal, so that each is checked about once.
fn push<T>(all: &mut Vec<T>, one: T, has_ended: impl Fn(&T) -> bool) {
    if all.len() == all.capacity() {
        all.retain(|one| !has_ended(one));
        all.reserve(all.len() + 1);
    }
    all.push(one);
}

/// The time after which a body that the backend does not read is considered to block its connection:
/// longer than a round trip to a backend of this region, and than a busy backend pauses between reads.
const BLOCKED_AFTER: Duration = Duration::from_millis(50);
