//! Informational responses (1xx), sent to a client before the final response to its request.
//!
//! Over HTTP/1, they are queued, and written whenever the connection is flushed while it waits for the
//! response.

use std::cell::{Cell, RefCell};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BytesMut};
use graticule_node_http::headers::Headers;
use http::{StatusCode, Version};
use tokio::io::AsyncWrite;

use super::quic::RequestStream;
use super::responder::Responder;

/// Sends informational responses to one request.
#[derive(Debug, Clone)]
pub enum InformationalWriter {
    /// Writes to the HTTP/1 connection.
    Http1(InformationalQueue),
    /// Sends on the HTTP/2 stream.
    Http2(Responder),
    /// Sends on the HTTP/3 stream.
    Http3(Rc<RequestStream>),
}

/// Informational responses that wait to be written to one HTTP/1 connection. Clones share the same
/// queue.
#[derive(Debug, Clone, Default)]
pub struct InformationalQueue(Rc<State>);

#[derive(derive_more::Debug, Default)]
#[debug("State {{ waiting: {waiting:?}, .. }}")]
struct State {
    /// Whether any bytes are queued, as a flag that is cheap to check.
    waiting: Cell<bool>,
    /// Whether the bytes have been written in part, so that the rest must follow before anything else.
    is_partly_written: Cell<bool>,
    bytes: RefCell<BytesMut>,
    /// Wakes the task that waits until all bytes are written.
    waiter: Cell<Option<Waker>>,
}

impl InformationalWriter {
    /// Sends an informational response. HTTP/1.0 has none, so its clients get none.
    pub fn send(&self, version: Version, status: StatusCode, headers: &Headers) {
        match self {
            Self::Http1(bytes) => bytes.queue(version, status, headers),
            Self::Http2(responder) => responder.send_informational(status, headers),
            Self::Http3(stream) => stream.send_informational(status, headers),
        }
    }
}

impl InformationalQueue {
    /// Queues an informational response, which is sent when the connection is next flushed; the caller's
    /// task flushes it after it was polled. Drops the response if `version` is not HTTP/1.1, or if more
    /// than [`WAITING_BYTES_MAX`] bytes wait.
    fn queue(&self, version: Version, status: StatusCode, headers: &Headers) {
        let mut bytes = self.0.bytes.borrow_mut();
        if version != Version::HTTP_11 || bytes.len() > WAITING_BYTES_MAX {
            return;
        }
        bytes.extend_from_slice(format!("HTTP/1.1 {} {}\r\n", status.as_str(), reason(status)).as_bytes());
        headers.write(&mut bytes);
        bytes.extend_from_slice(b"\r\n");
        self.0.waiting.set(true);
    }

    /// Returns whether responses wait to be written.
    pub(super) fn is_waiting(&self) -> bool {
        self.0.waiting.get()
    }

    /// Ready when all queued bytes are written. The final response must not be sent before.
    pub(super) fn poll_written(&self, cx: &mut Context<'_>) -> Poll<()> {
        if !self.0.waiting.get() {
            return Poll::Ready(());
        }
        self.0.waiter.set(Some(cx.waker().clone()));
        Poll::Pending
    }

    /// Writes the rest of the bytes if they have been written in part.
    pub(super) fn poll_finish_partial<S>(
        &self,
        stream: Pin<&mut S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>>
    where
        S: AsyncWrite,
    {
        if self.0.is_partly_written.get() { self.poll_write_queued(stream, cx) } else { Poll::Ready(Ok(())) }
    }

    /// Writes all queued bytes. Call this only between other messages.
    pub(super) fn poll_write_queued<S>(
        &self,
        mut stream: Pin<&mut S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>>
    where
        S: AsyncWrite,
    {
        if !self.0.waiting.get() {
            return Poll::Ready(Ok(()));
        }
        let mut bytes = self.0.bytes.borrow_mut();
        while !bytes.is_empty() {
            let written = ready!(stream.as_mut().poll_write(cx, &bytes))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.0.is_partly_written.set(true);
            bytes.advance(written);
        }
        self.0.is_partly_written.set(false);
        self.0.waiting.set(false);
        if let Some(waker) = self.0.waiter.take() {
            waker.wake();
        }
        Poll::Ready(Ok(()))
    }
}

fn reason(status: StatusCode) -> &'static str {
    status.canonical_reason().unwrap_or("Informational")
}

/// The maximum number of bytes that are queued for a client that does not read.
const WAITING_BYTES_MAX: usize = 64 * 1024;

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use graticule_node_link::testing::run;
    use tokio::io::{AsyncReadExt, duplex};

    use super::*;

    fn queue_early_hints(informational: &InformationalQueue, value: &'static str) {
        let mut headers = Headers::new();
        headers.insert("link", value);
        informational.queue(Version::HTTP_11, StatusCode::from_u16(103).unwrap(), &headers);
    }

    #[test]
    fn partially_written_response_is_completed_before_final_one() {
        run(async {
            let (mut client, mut server) = duplex(16);
            let informational = InformationalQueue::default();
            queue_early_hints(&informational, "</a.css>");
            let mut cx = Context::from_waker(Waker::noop());
            // Only a part fits into the buffer.
            assert!(informational.poll_write_queued(Pin::new(&mut server), &mut cx).is_pending());
            assert!(informational.poll_written(&mut cx).is_pending());
            let expected = b"HTTP/1.1 103 Early Hints\r\nlink: </a.css>\r\n\r\n";
            let mut seen = vec![0; expected.len()];
            let sending = poll_fn(|cx| informational.poll_finish_partial(Pin::new(&mut server), cx));
            let gone = poll_fn(|cx| informational.poll_written(cx));
            let (sent, (), read) = tokio::join!(sending, gone, client.read_exact(&mut seen));
            assert!(sent.is_ok() && read.is_ok());
            assert_eq!(seen, expected);
        });
    }

    #[test]
    fn queued_response_is_not_written_within_other_messages() {
        run(async {
            let (client, mut server) = duplex(64);
            let informational = InformationalQueue::default();
            queue_early_hints(&informational, "</a.css>");
            // While another message is written, only a partially written response is completed.
            assert!(poll_fn(|cx| informational.poll_finish_partial(Pin::new(&mut server), cx)).await.is_ok());
            drop(server);
            let mut client = client;
            let mut seen = Vec::new();
            client.read_to_end(&mut seen).await.unwrap();
            assert_eq!(seen, b"");
        });
    }

    #[test]
    fn http_1_0_gets_no_informational_response_and_queue_is_limited() {
        let informational = InformationalQueue::default();
        informational.queue(Version::HTTP_10, StatusCode::PROCESSING, &Headers::new());
        assert!(!informational.0.waiting.get());
        for _ in 0..10_000 {
            queue_early_hints(&informational, "</a.css>");
        }
        assert!(informational.0.bytes.borrow().len() <= WAITING_BYTES_MAX + 1_024);
    }
}
