//! The state of an HTTP/2 connection to a backend that its task, its socket and its requests share.

use std::cell::Cell;
use std::rc::Rc;

use tokio::time::Instant;

use crate::http2::ReceiveWindows;

#[derive(Debug)]
pub(super) struct ConnectionState {
    pub(super) windows: Rc<ReceiveWindows>,
    pub(super) last_read: Cell<Instant>,
    pub(super) streams: Cell<u32>,
    /// Whether the backend has sent a part of a response since the last ping, or was never pinged.
    pub(super) may_ping: Cell<bool>,
    /// The number of the sweeper's ticks since a request was sent; `None` if anything was read after the last one.
    pub(super) unanswered_ticks: Cell<Option<u32>>,
}

impl ConnectionState {
    pub(super) fn new(windows: Rc<ReceiveWindows>) -> Rc<Self> {
        Rc::new(Self {
            windows,
            last_read: Cell::new(Instant::now()),
            streams: Cell::new(0),
            may_ping: Cell::new(true),
            unanswered_ticks: Cell::new(None),
        })
    }
}
