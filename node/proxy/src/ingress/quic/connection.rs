//! The state of a client's QUIC connection, which its task shares with the endpoint and the tasks of its requests.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::rc::Rc;
use std::task::Waker;
use std::time::{Duration, Instant};

use bytes::Bytes;
use graticule_node_http::http3::Code;
use quinn_proto::{Connection, ConnectionEvent, Dir, Event, StreamId, VarInt};

use super::leftovers::Leftovers;
use super::port::now;

pub(in crate::ingress) struct QuicConnection {
    state: RefCell<Connection>,
    /// Datagrams that the connection's task has yet to process.
    pub(super) inbox: RefCell<VecDeque<ConnectionEvent>>,
    /// Wakes the connection's task.
    pub(super) driver: RefCell<Option<Waker>>,
    /// Whether that task is running or has been woken.
    pub(super) is_woken: Cell<bool>,
    /// The request streams that are in use.
    pub(super) streams: RefCell<BTreeMap<StreamId, Rc<StreamSignals>>>,
    pub(super) leftovers: RefCell<Leftovers>,
    /// The number of writes so far that the library has taken anything of.
    pub(super) writes: Cell<u64>,
    /// The writers that have room again, each with the number of its last write.
    writable: RefCell<Vec<(u64, Waker)>>,
    /// The number of request bodies that are arriving.
    pub(in crate::ingress) uploads: Cell<u32>,
    /// The number of streams that were ended for errors of the client.
    pub(in crate::ingress) stream_errors: Cell<u32>,
    /// Whether a stream has lacked room for its output since this was last taken.
    pub(in crate::ingress) was_blocked: Cell<bool>,
    /// The error for which the reader of a stream wants the connection to be closed.
    pub(in crate::ingress) fault: Cell<Option<graticule_node_http::http3::Error>>,
}

/// What the connection's task tells the users of one request stream.
#[derive(Debug, Default)]
pub(super) struct StreamSignals {
    pub(super) reader: RefCell<Option<Waker>>,
    pub(super) writer: RefCell<Option<Waker>>,
    /// The number of the stream's last write among those of its connection.
    pub(super) last_write: Cell<u64>,
    /// Whether the stream may have input that no one has looked at.
    pub(super) is_readable: Cell<bool>,
    /// Whether the whole response has been written.
    pub(super) is_finished: Cell<bool>,
    /// Whether either side has reset the stream, or the connection is closed.
    pub(super) has_failed: Cell<bool>,
}

impl fmt::Debug for QuicConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuicConnection").finish_non_exhaustive()
    }
}

impl QuicConnection {
    pub(super) fn new(state: Connection) -> Self {
        Self {
            state: RefCell::new(state),
            inbox: RefCell::default(),
            driver: RefCell::default(),
            is_woken: Cell::new(true),
            streams: RefCell::default(),
            leftovers: RefCell::default(),
            writes: Cell::default(),
            writable: RefCell::default(),
            uploads: Cell::default(),
            stream_errors: Cell::default(),
            was_blocked: Cell::default(),
            fault: Cell::default(),
        }
    }

    /// Returns the library's state. Other tasks than the connection's must call [`wake`](Self::wake) after a change.
    #[inline]
    pub(in crate::ingress) fn state(&self) -> RefMut<'_, Connection> {
        self.state.borrow_mut()
    }

    #[inline]
    pub(in crate::ingress) fn next_event(&self) -> Option<Event> {
        self.state().poll()
    }

    /// Returns the next stream that the client has opened.
    #[inline]
    pub(in crate::ingress) fn accept(&self, direction: Dir) -> Option<StreamId> {
        self.state().streams().accept(direction)
    }

    /// Lets a client that is near `streams_max` replace every request that has ended. The library returns credit only for
    /// more than an eighth of the limit at once, which never comes together beside many long requests.
    #[inline]
    pub(in crate::ingress) fn return_stream_credit(&self, streams_max: u32) {
        let mut state = self.state();
        if state.streams().remote_open_streams(Dir::Bi) >= u64::from(streams_max - streams_max / 8) {
            // A lower limit revokes nothing, and makes the library announce what it has withheld.
            state.set_max_concurrent_streams(Dir::Bi, VarInt::from_u32(0));
            state.set_max_concurrent_streams(Dir::Bi, VarInt::from_u32(streams_max));
        }
    }

    /// Lets the connection's task send what has been written. It runs after all tasks that are ready now, so their
    /// responses share packets.
    #[inline]
    pub(super) fn wake(&self) {
        if !self.is_woken.replace(true)
            && let Some(driver) = &*self.driver.borrow()
        {
            driver.wake_by_ref();
        }
    }

    /// Queues a datagram; drops it if the queue is full.
    #[inline]
    pub(in crate::ingress) fn deliver(&self, datagram: ConnectionEvent) {
        let mut inbox = self.inbox.borrow_mut();
        if inbox.len() < INBOX_DATAGRAMS_MAX {
            inbox.push_back(datagram);
        }
        self.wake();
    }

    /// Closes the connection unless it is closed, and ends its requests.
    pub(in crate::ingress) fn close(&self, code: Code, reason: &'static str) {
        self.state().close(now(), VarInt::from_u32(code.0), Bytes::from_static(reason.as_bytes()));
        self.streams.borrow().values().for_each(|signals| signals.fail());
        self.wake();
    }

    /// Returns whether every request has ended, and the client has acknowledged its response.
    pub(in crate::ingress) fn is_idle(&self) -> bool {
        self.streams.borrow().is_empty() && self.leftovers.borrow().is_empty() && !self.is_sending()
    }

    /// Discards the input that no request needs, of each stream for `time_max`. Returns when it must be called again.
    #[inline]
    pub(in crate::ingress) fn discard_leftovers(&self, now: Instant, time_max: Duration) -> Option<Instant> {
        let mut leftovers = self.leftovers.borrow_mut();
        if leftovers.is_empty() { None } else { leftovers.discard(&mut self.state(), now, time_max) }
    }

    /// Returns whether any stream but the control stream has yet to be finished and acknowledged.
    pub(in crate::ingress) fn is_sending(&self) -> bool {
        self.state().streams().send_streams() > 1
    }

    /// Handles the arrival of input on a request stream. Returns whether the client has cancelled an open request.
    pub(in crate::ingress) fn handle_readable(&self, id: StreamId) -> bool {
        // A client may give up such an upload, and still read the response.
        if self.leftovers.borrow().contains(id) {
            return false;
        }
        if let Ok(Some(_)) = self.state().recv_stream(id).received_reset() {
            return self.streams.borrow().get(&id).is_some_and(|signals| signals.cancel());
        }
        if let Some(signals) = self.streams.borrow().get(&id) {
            signals.is_readable.set(true);
            signals.reader.take().into_iter().for_each(Waker::wake);
        }
        false
    }

    /// Records room for more output on a request stream, for [`wake_writers`](Self::wake_writers).
    pub(in crate::ingress) fn handle_writable(&self, id: StreamId) {
        if let Some(signals) = self.streams.borrow().get(&id)
            && let Some(writer) = signals.writer.take()
        {
            self.writable.borrow_mut().push((signals.last_write.get(), writer));
        }
    }

    /// Wakes the writer first that has waited longest, because it may take all of the connection's room. In the
    /// library's order, two downloads would starve a third.
    #[inline]
    pub(in crate::ingress) fn wake_writers(&self) {
        let mut writable = self.writable.borrow_mut();
        if !writable.is_empty() {
            writable.sort_unstable_by_key(|(last_write, _)| *last_write);
            writable.drain(..).for_each(|(_, writer)| writer.wake());
        }
    }

    /// Handles `STOP_SENDING` on a request stream. Returns whether the client has cancelled an open request.
    pub(in crate::ingress) fn handle_stopped(&self, id: StreamId, code: VarInt) -> bool {
        // This fails if the stream has been reset before.
        let _ = self.state().send_stream(id).reset(code);
        self.streams.borrow().get(&id).is_some_and(|signals| signals.cancel())
    }

    /// Ends both directions of a request stream, as far as they are open.
    pub(in crate::ingress) fn reset(&self, id: StreamId, code: Code) {
        let mut state = self.state();
        let _ = state.send_stream(id).reset(VarInt::from_u32(code.0));
        let _ = state.recv_stream(id).stop(VarInt::from_u32(code.0));
        self.wake();
    }
}

impl StreamSignals {
    pub(super) fn fail(&self) {
        self.has_failed.set(true);
        self.reader.take().into_iter().chain(self.writer.take()).for_each(Waker::wake);
    }

    /// Returns whether the request was open.
    fn cancel(&self) -> bool {
        let was_open = !self.has_failed.get() && !self.is_finished.get();
        self.fail();
        was_open
    }
}

/// Lets `slot` wake the task of `waker`.
#[inline]
pub(super) fn register(slot: &RefCell<Option<Waker>>, waker: &Waker) {
    let mut slot = slot.borrow_mut();
    if !slot.as_ref().is_some_and(|known| known.will_wake(waker)) {
        *slot = Some(waker.clone());
    }
}

/// More than the endpoint receives before it lets other tasks run.
const INBOX_DATAGRAMS_MAX: usize = 2_048;
