//! The progress of request bodies, and whether they block an HTTP/2 connection.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

/// The progress of a request body: whether the client or the backend has to act next.
#[derive(Debug)]
pub(super) struct UploadProgress {
    turn: Cell<Turn>,
    has_ended: Cell<bool>,
}

/// A connection's handle to a body, dropped when the connection needs no more of it.
#[derive(Debug)]
pub(super) struct UploadHandle(pub(super) Rc<UploadProgress>);

/// The bodies that one HTTP/2 connection is sending.
#[derive(Debug, Default)]
pub(super) struct ConnectionUploads(RefCell<Vec<Rc<UploadProgress>>>);

#[derive(Debug, Clone, Copy)]
enum Turn {
    /// Waiting for the client to send the next chunk.
    Client,
    /// Waiting for the backend since then.
    Backend(Instant),
}

impl UploadProgress {
    /// Creates the progress of a body that was not polled yet.
    pub(super) fn new() -> Rc<Self> {
        Rc::new(Self { turn: Cell::new(Turn::Backend(Instant::now())), has_ended: Cell::default() })
    }

    /// Records that the connection has room for more of the body, but there is none yet.
    pub(super) fn set_awaiting_client(&self) {
        self.turn.set(Turn::Client);
    }

    /// Records that the connection has taken a chunk of the body, or its end.
    pub(super) fn set_awaiting_backend(&self) {
        self.turn.set(Turn::Backend(Instant::now()));
    }

    /// Returns whether sending has ended: the body is complete, or its stream was closed.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended.get()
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

impl Drop for UploadHandle {
    fn drop(&mut self) {
        self.0.has_ended.set(true);
    }
}

impl ConnectionUploads {
    /// Tracks a body that is being sent.
    pub(super) fn track(&self, body: Rc<UploadProgress>) {
        let mut bodies = self.0.borrow_mut();
        bodies.retain(|body| !body.has_ended());
        bodies.push(body);
    }

    /// Returns whether a body has waited for the backend for so long that others would be delayed.
    pub(super) fn is_blocked(&self) -> bool {
        self.0.borrow().iter().any(|body| body.is_blocked())
    }
}

/// The time after which a body that the backend does not read is considered to block its connection:
/// longer than a round trip to a backend of this region, and than a busy backend pauses between reads.
const BLOCKED_AFTER: Duration = Duration::from_millis(50);
