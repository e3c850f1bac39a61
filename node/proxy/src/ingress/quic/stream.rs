//! One request stream of HTTP/3, and the frames that are sent on it.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use graticule_node_http::headers::Headers;
use graticule_node_http::http3::{self, Code, Scope};
use http::StatusCode;
use quinn_proto::StreamId;

use super::connection::{QuicConnection, StreamSignals, register};

/// A stream that a client has opened. It is reset if it is dropped before its response is finished.
#[derive(Debug)]
pub struct RequestStream {
    pub(super) quic: Rc<QuicConnection>,
    pub(super) id: StreamId,
    pub(super) signals: Rc<StreamSignals>,
    unsent: RefCell<Unsent>,
    /// The status of the final response, once that has begun.
    status: Cell<Option<StatusCode>>,
}

/// Output that the library has not taken yet.
#[derive(Debug, Default)]
struct Unsent {
    frames: BytesMut,
    /// The payload of the last frame, if it is too long to be copied.
    payload: Bytes,
}

impl RequestStream {
    pub(in crate::ingress) fn open(quic: &Rc<QuicConnection>, id: StreamId) -> Rc<Self> {
        let signals = Rc::new(StreamSignals { is_readable: Cell::new(true), ..StreamSignals::default() });
        quic.streams.borrow_mut().insert(id, Rc::clone(&signals));
        Rc::new(Self {
            quic: Rc::clone(quic),
            id,
            signals,
            unsent: RefCell::default(),
            status: Cell::default(),
        })
    }

    /// Ready if the stream has been reset. Otherwise, the task is woken by that, or by room for more output.
    #[inline]
    pub(in crate::ingress) fn poll_failed(&self, cx: &Context<'_>) -> Poll<()> {
        if self.signals.has_failed.get() {
            return Poll::Ready(());
        }
        register(&self.signals.writer, cx.waker());
        Poll::Pending
    }

    /// Sends an informational response, unless the final one has begun, or the client does not read.
    pub(in crate::ingress) fn send_informational(&self, status: StatusCode, headers: &Headers) {
        if self.status.get().is_none() && self.unsent.borrow().frames.len() <= INFORMATIONAL_BYTES_MAX {
            http3::write_response_head(&mut self.unsent.borrow_mut().frames, status, headers, None);
            self.flush();
        }
    }

    /// Queues the head of the final response, which declares `length` if it is known.
    pub(in crate::ingress) fn queue_head(&self, status: StatusCode, headers: &Headers, length: Option<u64>) {
        self.status.set(Some(status));
        let frames = &mut self.unsent.borrow_mut().frames;
        frames.reserve(FIRST_FRAMES_BYTES);
        http3::write_response_head(frames, status, headers, length);
    }

    /// Returns whether the response has told the client that its request has no success. curl then ends its upload
    /// short of the declared length, and still wants the rest of the response.
    pub(super) fn is_declined(&self) -> bool {
        self.status.get().is_some_and(|status| !status.is_success())
    }

    /// Returns whether more may be queued before the next complete [`flush`](Self::flush).
    pub(in crate::ingress) fn has_room(&self) -> bool {
        let unsent = self.unsent.borrow();
        unsent.payload.is_empty() && unsent.frames.len() < JOINED_BYTES_MAX
    }

    /// Queues a piece of the body. There must be [room](Self::has_room).
    pub(in crate::ingress) fn queue_data(&self, piece: Bytes) {
        if piece.is_empty() {
            return;
        }
        let mut unsent = self.unsent.borrow_mut();
        http3::write_data_header(&mut unsent.frames, piece.len());
        if piece.len() <= JOINED_BYTES_MAX {
            unsent.frames.extend_from_slice(&piece);
        } else {
            unsent.payload = piece;
        }
    }

    /// There must be [room](Self::has_room).
    pub(in crate::ingress) fn queue_trailers(&self, trailers: &Headers) {
        http3::write_trailers(&mut self.unsent.borrow_mut().frames, trailers);
    }

    /// Passes queued output to the library, as far as flow control permits.
    pub(in crate::ingress) fn flush(&self) -> Flushed {
        let Unsent { frames, payload } = &mut *self.unsent.borrow_mut();
        let unsent_bytes = frames.len() + payload.len();
        if unsent_bytes == 0 {
            return Flushed::All;
        }
        let mut state = self.quic.state();
        let mut stream = state.send_stream(self.id);
        // The library reports new room only after a write that has failed. Other errors follow a reset.
        while !frames.is_empty()
            && let Ok(written) = stream.write(frames)
        {
            frames.advance(written);
        }
        while frames.is_empty()
            && !payload.is_empty()
            && stream.write_chunks(std::slice::from_mut(payload)).is_ok()
        {}
        self.quic.wake();
        let left_bytes = frames.len() + payload.len();
        if left_bytes < unsent_bytes {
            self.quic.writes.set(self.quic.writes.get() + 1);
            self.signals.last_write.set(self.quic.writes.get());
        }
        if left_bytes == 0 {
            return Flushed::All;
        }
        self.quic.was_blocked.set(true);
        if left_bytes < unsent_bytes { Flushed::Part } else { Flushed::Nothing }
    }

    /// Ends the response, which must have been flushed.
    pub(in crate::ingress) fn finish(&self) {
        // This fails if the stream has been reset.
        let is_finished = self.quic.state().send_stream(self.id).finish().is_ok();
        self.signals.is_finished.set(is_finished);
        self.quic.wake();
    }

    /// Ends the stream in both directions, unless its response is finished.
    pub(in crate::ingress) fn abandon(&self, code: Code) {
        if !self.signals.is_finished.get() {
            self.quic.reset(self.id, code);
            self.signals.fail();
        }
    }

    /// Ends the stream or its connection for an error of the client.
    pub(in crate::ingress) fn reject(&self, error: http3::Error) {
        tracing::debug!(%error, "client sent an invalid HTTP/3 request");
        if error.scope == Scope::Connection {
            self.quic.fault.set(Some(error));
        } else {
            self.quic.stream_errors.set(self.quic.stream_errors.get() + 1);
            self.abandon(error.code);
        }
        self.signals.fail();
        self.quic.wake();
    }
}

/// How much of the queued output the library has taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::ingress) enum Flushed {
    All,
    Part,
    Nothing,
}

impl Drop for RequestStream {
    fn drop(&mut self) {
        self.abandon(Code::REQUEST_CANCELLED);
        self.quic.streams.borrow_mut().remove(&self.id);
        self.quic.wake();
    }
}

/// Room for a usual head and a short body.
const FIRST_FRAMES_BYTES: usize = 1_024;
/// The length up to which pieces are copied together, which costs less than the library's record of each.
const JOINED_BYTES_MAX: usize = 2_048;
/// The informational responses that are queued for a client that does not read.
const INFORMATIONAL_BYTES_MAX: usize = 64 * 1024;
