//! What HTTP/2 connections to clients and to backends have in common: flow control and resets.
//!
//! [`graticule_node_http::http2_windows`] decides the sizes of receive windows. This module reports reads
//! to it, and passes its decisions to the HTTP library.

use std::cell::{Cell, RefCell};
use std::error::Error;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_http::http2_windows::{ConnectionWindows, GrowthBudget, ReadMeter, WindowSizes};
use h2::{Reason, RecvStream, SendStream};
use http::HeaderMap;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;

mod inboxes;
#[cfg(test)]
pub(crate) mod testing;

use inboxes::Inboxes;

/// The budget from which the windows of one worker's clients, or of its backends, grow.
pub(crate) type SharedBudget = Rc<RefCell<GrowthBudget>>;

pub(crate) fn shared_budget(bytes_max: u32) -> SharedBudget {
    Rc::new(RefCell::new(GrowthBudget::new(bytes_max)))
}

/// The receive windows of one connection, shared by its task and its streams. Their growth returns to the
/// budget when this is dropped.
#[derive(Debug)]
pub(crate) struct ReceiveWindows {
    state: RefCell<ConnectionWindows>,
    budget: SharedBudget,
    /// The sizes that the HTTP library has.
    applied: Cell<WindowSizes>,
    /// Whether `state` has other sizes than these.
    is_changed: Cell<bool>,
    /// Wakes the task that polls the connection.
    driver: RefCell<Option<Waker>>,
    opened: Instant,
    /// The data that occupies the windows.
    inboxes: RefCell<Inboxes>,
    /// The number of small DATA frames that have arrived since the frames in `inboxes` were last joined.
    small_frames: Cell<u32>,
}

/// An HTTP/2 connection of either role, whose windows can be changed.
pub(crate) trait Resize {
    /// Fails while the peer has not acknowledged the previous settings.
    fn resize_streams(&mut self, bytes: u32) -> Result<(), h2::Error>;

    fn resize_connection(&mut self, bytes: u32);
}

/// The receiving side of a stream, whose reads let the windows grow.
#[derive(Debug)]
pub(crate) struct MeteredStream {
    /// The place of the stream among the inboxes of `windows`.
    inbox_index: usize,
    meter: ReadMeter,
    windows: Rc<ReceiveWindows>,
}

impl ReceiveWindows {
    /// Creates the windows of a connection that is about to send its first SETTINGS frame.
    pub(crate) fn new(state: ConnectionWindows, budget: &SharedBudget) -> Rc<Self> {
        Rc::new(Self {
            applied: Cell::new(state.sizes()),
            state: RefCell::new(state),
            budget: Rc::clone(budget),
            is_changed: Cell::new(false),
            driver: RefCell::default(),
            opened: Instant::now(),
            inboxes: RefCell::default(),
            small_frames: Cell::new(0),
        })
    }

    /// Lets changes wake the calling task, which has to [`apply`](Self::apply) them.
    pub(crate) async fn register_driver(&self) {
        let waker = std::future::poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        self.driver.replace(Some(waker));
    }

    /// Records that the peer has acknowledged the first SETTINGS frame, which takes one round trip.
    pub(crate) fn record_acknowledgement(&self) {
        self.state.borrow_mut().handle_round_trip(self.opened.elapsed());
    }

    /// Records that small DATA frames were read from the connection.
    #[inline]
    pub(crate) fn record_small_frames(&self, frames: u32) {
        self.small_frames.set(self.small_frames.get() + frames);
    }

    /// Ready when more may be read from the connection. After many small frames, that is only after the next
    /// call of [`apply`](Self::apply).
    #[inline]
    pub(crate) fn poll_buffer_space(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.small_frames.get() < SMALL_FRAMES_MAX {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Joins small frames and passes changed sizes to `connection`, after it was polled. Returns whether it must be
    /// polled again to send them.
    #[inline]
    pub(crate) fn apply(&self, connection: &mut impl Resize) -> bool {
        if self.small_frames.get() >= SMALL_FRAMES_MAX {
            self.small_frames.set(0);
            self.inboxes.borrow_mut().join_frames();
        }
        if !self.is_changed.get() {
            return false;
        }
        let sizes = self.state.borrow().sizes();
        if sizes.stream_bytes != self.applied.get().stream_bytes
            && connection.resize_streams(sizes.stream_bytes).is_err()
        {
            // The acknowledgement wakes the connection's task, which then tries again.
            return false;
        }
        connection.resize_connection(sizes.connection_bytes);
        self.applied.set(sizes);
        self.is_changed.set(false);
        true
    }

    /// Returns whether a new stream would get the initial window.
    #[inline]
    pub(crate) fn is_initial(&self) -> bool {
        !self.is_changed.get() && !self.state.borrow().has_grown()
    }

    /// Counts a new stream to a backend. Fails if the budget does not cover its window, or the window
    /// would shrink while the stream is open.
    pub(crate) fn try_open_stream(&self) -> bool {
        let is_shrinking = self.state.borrow().sizes().stream_bytes < self.applied.get().stream_bytes;
        !is_shrinking && self.update(ConnectionWindows::try_open_stream)
    }

    /// Records the end of a stream to a backend.
    pub(crate) fn close_stream(&self) {
        self.update(ConnectionWindows::close_stream);
    }

    /// Returns whether a client's connection should be closed, so that others can use its growth.
    #[inline]
    pub(crate) fn should_close(&self) -> bool {
        let state = self.state.borrow();
        state.has_grown() && state.should_close(&self.budget.borrow(), self.now())
    }

    fn measure(&self, meter: &mut ReadMeter) {
        let Some(round_trip) = self.state.borrow().round_trip() else { return };
        let now = self.now();
        if let Some(needed_bytes) = meter.measure(round_trip, now) {
            self.update(|state, budget| state.handle_need(needed_bytes, budget, now));
        }
    }

    fn update<T>(&self, change: impl FnOnce(&mut ConnectionWindows, &mut GrowthBudget) -> T) -> T {
        let mut state = self.state.borrow_mut();
        let output = change(&mut state, &mut self.budget.borrow_mut());
        self.is_changed.set(state.sizes() != self.applied.get());
        if self.is_changed.get()
            && let Some(driver) = &*self.driver.borrow()
        {
            driver.wake_by_ref();
        }
        output
    }

    fn now(&self) -> Moment {
        Moment::from_micros(self.opened.elapsed().as_micros() as u64)
    }
}

impl Drop for ReceiveWindows {
    fn drop(&mut self) {
        self.state.get_mut().close(&mut self.budget.borrow_mut());
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> Resize for h2::server::Connection<T, Bytes> {
    fn resize_streams(&mut self, bytes: u32) -> Result<(), h2::Error> {
        self.set_initial_window_size(bytes)
    }

    fn resize_connection(&mut self, bytes: u32) {
        self.set_target_window_size(bytes);
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> Resize for h2::client::Connection<T, Bytes> {
    fn resize_streams(&mut self, bytes: u32) -> Result<(), h2::Error> {
        self.set_initial_window_size(bytes)
    }

    fn resize_connection(&mut self, bytes: u32) {
        self.set_target_window_size(bytes);
    }
}

impl MeteredStream {
    /// Wraps a stream of the connection that has `windows`.
    pub(crate) fn new(stream: RecvStream, windows: &Rc<ReceiveWindows>) -> Self {
        let inbox_index = windows.inboxes.borrow_mut().insert(stream);
        Self { inbox_index, meter: ReadMeter::default(), windows: Rc::clone(windows) }
    }

    /// Returns the next data, and lets the peer send as much again.
    pub(crate) fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, h2::Error>>> {
        let polled = self.windows.inboxes.borrow_mut().get(self.inbox_index).map(|inbox| inbox.poll_data(cx));
        let polled = polled.unwrap_or(Poll::Ready(None));
        match &polled {
            Poll::Ready(Some(Ok(data))) => {
                if self.meter.handle_read(data.len()) {
                    self.windows.measure(&mut self.meter);
                }
            }
            Poll::Ready(_) => {}
            Poll::Pending => self.meter.handle_wait(),
        }
        polled
    }

    /// Returns the trailers, after the end of the data.
    pub(crate) fn poll_trailers(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Option<HeaderMap>, h2::Error>> {
        let mut inboxes = self.windows.inboxes.borrow_mut();
        inboxes.get(self.inbox_index).map_or(Poll::Ready(Ok(None)), |inbox| inbox.stream.poll_trailers(cx))
    }

    /// Returns whether the stream has ended, and everything was read.
    pub(crate) fn is_end_stream(&self) -> bool {
        self.windows.inboxes.borrow_mut().get(self.inbox_index).is_none_or(|inbox| inbox.is_end_stream())
    }
}

impl Drop for MeteredStream {
    fn drop(&mut self) {
        self.windows.inboxes.borrow_mut().remove(self.inbox_index);
    }
}

/// Ready when flow control permits more data on the stream. Fails if the stream is closed.
pub(crate) fn poll_send_capacity(
    stream: &mut SendStream<Bytes>,
    cx: &mut Context<'_>,
) -> Poll<Result<(), h2::Error>> {
    while stream.capacity() == 0 {
        match ready!(stream.poll_capacity(cx)) {
            Some(capacity) => drop(capacity?),
            None => return Poll::Ready(Err(Reason::STREAM_CLOSED.into())),
        }
    }
    Poll::Ready(Ok(()))
}

/// Returns the reason with which an HTTP/2 peer reset its stream if that caused `error`, and
/// `INTERNAL_ERROR` if not.
pub(crate) fn reset_reason(error: &(dyn Error + 'static)) -> Reason {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(reason) = error.downcast_ref().and_then(h2::Error::reason) {
            return reason;
        }
        cause = error.source();
    }
    Reason::INTERNAL_ERROR
}

/// Disables the HTTP library's limit on unread small frames, which [`ReceiveWindows`] joins instead. That limit also
/// counts frames of cancelled streams for as long as the connection exists.
pub(crate) const DATA_FRAME_BUDGET: usize = usize::MAX;
/// The number of small DATA frames after which no more is read until they are joined.
const SMALL_FRAMES_MAX: u32 = 512;

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("cannot read the body")]
    struct Wrapped(#[source] h2::Error);

    #[test]
    fn reset_of_a_backend_is_passed_on_with_its_reason() {
        assert_eq!(reset_reason(&h2::Error::from(Reason::CANCEL)), Reason::CANCEL);
        assert_eq!(reset_reason(&Wrapped(Reason::ENHANCE_YOUR_CALM.into())), Reason::ENHANCE_YOUR_CALM);
    }

    #[test]
    fn other_failures_are_internal_errors() {
        assert_eq!(reset_reason(&std::io::Error::other("connection reset")), Reason::INTERNAL_ERROR);
    }
}
