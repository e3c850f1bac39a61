//! The body of one HTTP/1 request on its connection, and what happens to the unread part of it when the
//! response begins: the connection discards it, or closes.
//!
//! A server that responds early and closes the connection without announcing it loses the client's next
//! request (RFC 9112, section 9.6).

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_http::headers::Headers;
use graticule_node_http::http1::{BodyDecoder, BodyPart, Framing};
use http::{HeaderMap, StatusCode, Version};
use http_body::Frame;
use tokio::io::AsyncWrite;

use super::client_io::ClientIo;
use super::connection_monitor::ConnectionMonitor;
use super::informational::InformationalWriter;

/// The part of a request's body that was not read yet. The reader of the body and the connection share
/// it.
#[derive(derive_more::Debug)]
#[debug("Remainder {{ decoder: {decoder:?}, .. }}")]
pub(super) struct Remainder {
    io: ClientIo,
    decoder: RefCell<BodyDecoder>,
    monitor: Rc<ConnectionMonitor>,
    /// Whether the client may be waiting for 100 Continue before it sends the body.
    expects_continue: Cell<bool>,
    /// Whether the reader has dropped the body.
    is_abandoned: Cell<bool>,
    /// Wakes the connection, which waits for the end of the body.
    connection: Cell<Option<Waker>>,
}

impl Remainder {
    /// Creates the record of a body of which nothing has been read.
    pub(super) fn new(
        io: ClientIo,
        framing: Framing,
        expects_continue: bool,
        monitor: &Rc<ConnectionMonitor>,
    ) -> Rc<Self> {
        Rc::new(Self {
            io,
            decoder: RefCell::new(BodyDecoder::new(framing)),
            monitor: Rc::clone(monitor),
            expects_continue: Cell::new(expects_continue),
            is_abandoned: Cell::default(),
            connection: Cell::default(),
        })
    }

    /// Reads the next part of the body.
    pub(super) fn poll_frame(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.expects_continue.replace(false) {
            let informational = InformationalWriter::Http1(self.monitor.informational().clone());
            informational.send(Version::HTTP_11, StatusCode::CONTINUE, &Headers::new());
            // What cannot be written now is written with the response.
            let _ = Pin::new(&mut self.io.clone()).poll_flush(cx);
        }
        let polled = self.poll_next(cx);
        if self.has_ended() || matches!(polled, Poll::Ready(Some(Err(_)))) {
            self.monitor.set_uploading(false);
            if let Some(waker) = self.connection.take() {
                waker.wake();
            }
        }
        polled
    }

    fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let mut decoder = self.decoder.borrow_mut();
        loop {
            match self.io.parse(|input| decoder.next(input))? {
                Some(BodyPart::Data(data)) => return Poll::Ready(Some(Ok(Frame::data(data)))),
                Some(BodyPart::Trailers(trailers)) => {
                    return Poll::Ready(Some(Ok(Frame::trailers(HeaderMap::from(&trailers)))));
                }
                None if decoder.has_ended() => return Poll::Ready(None),
                None => {}
            }
            if ready!(self.io.poll_receive(cx))? == 0 {
                return Poll::Ready(Some(Err(io::Error::from(io::ErrorKind::UnexpectedEof).into())));
            }
        }
    }

    /// Returns whether the whole body has been read.
    pub(super) fn has_ended(&self) -> bool {
        self.decoder.borrow().has_ended()
    }

    /// Returns how many bytes are unread; `None` if that is unknown.
    pub(super) fn unread(&self) -> Option<u64> {
        self.decoder.borrow().remaining()
    }

    /// Records that the body will not be read any further by its reader.
    pub(super) fn abandon(&self) {
        self.monitor.set_uploading(false);
        self.is_abandoned.set(true);
        if let Some(waker) = self.connection.take() {
            waker.wake();
        }
    }

    /// Decides, when the response begins, whether the connection must close after it: because too much
    /// of the body is unread to discard it, because the client may still be waiting for 100 Continue, or
    /// because `keep_alive` is false.
    pub(super) fn decide_close(&self, keep_alive: bool) -> bool {
        let is_short = self.unread().is_some_and(|bytes| bytes <= DISCARDED_BYTES_MAX);
        // A client that has not received 100 Continue may send the body or omit it. It must not get it
        // after the response has begun.
        let awaits_continue = self.expects_continue.replace(false);
        let is_discarded = keep_alive && is_short && !awaits_continue;
        !self.has_ended() && !is_discarded
    }

    /// Wakes the calling task when the body has been read, has failed or is dropped.
    pub(super) fn wake_at_end(&self, cx: &Context<'_>) {
        self.connection.set(Some(cx.waker().clone()));
    }

    /// Discards the body if its reader has dropped it. Completes at the end of the body, and fails if it
    /// never comes.
    pub(super) fn poll_discard(&self, cx: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        while !self.has_ended() {
            if !self.is_abandoned.get() {
                self.wake_at_end(cx);
                return Poll::Pending;
            }
            ready!(self.poll_next(cx)).transpose()?;
        }
        Poll::Ready(Ok(()))
    }
}

/// The largest unread part of a body that is discarded to keep the connection open.
const DISCARDED_BYTES_MAX: u64 = 256 * 1024;
