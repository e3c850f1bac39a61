//! Counts the bytes that have passed in each direction of one request.

use std::cell::Cell;
use std::rc::Rc;

/// Byte counts of a request's body and of its response's body. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub struct Traffic(Rc<Counts>);

#[derive(Debug, Default)]
struct Counts {
    up: Cell<u64>,
    down: Cell<u64>,
    is_upload_awaited: Cell<bool>,
}

impl Traffic {
    /// Returns the number of bytes read from the request's body.
    pub fn up(&self) -> u64 {
        self.0.up.get()
    }

    /// Returns the number of bytes of the response's body that were passed on.
    pub fn down(&self) -> u64 {
        self.0.down.get()
    }

    /// Returns whether the last poll of the request's body is still waiting for data.
    pub(crate) fn is_upload_awaited(&self) -> bool {
        self.0.is_upload_awaited.get()
    }

    /// Records one poll of the request's body: the number of bytes that it yielded, or `None` if it is
    /// pending.
    pub(crate) fn count_up(&self, bytes: Option<usize>) {
        self.0.is_upload_awaited.set(bytes.is_none());
        self.0.up.set(self.up() + bytes.unwrap_or_default() as u64);
    }

    /// Records that data of the request's body waits to be sent, so that no more of it is awaited. Must
    /// be called if a reader has polled the body for more than it returns.
    pub(crate) fn stop_awaiting_upload(&self) {
        self.0.is_upload_awaited.set(false);
    }

    /// Records that `bytes` more bytes of the response's body were passed on.
    pub(crate) fn count_down(&self, bytes: usize) {
        self.0.down.set(self.down() + bytes as u64);
    }
}
