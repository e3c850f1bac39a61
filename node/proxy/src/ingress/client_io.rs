//! The stream of an HTTP/1 client, which the tasks that read a request and write its response share.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use graticule_node_runtime::buffers;
use graticule_node_runtime::world::{CloseMode, Stream};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::stream::ClientStream;

/// A client's stream, with the bytes that were received and not parsed yet. Clones share the same
/// stream.
#[derive(Debug, Clone)]
pub(super) struct ClientIo(Rc<Inner>);

#[derive(derive_more::Debug)]
#[debug("Inner {{ stream: {stream:?}, .. }}")]
struct Inner {
    stream: RefCell<ClientStream>,
    input: RefCell<BytesMut>,
    close_mode: Arc<dyn CloseMode>,
    resets_on_close: Cell<bool>,
}

/// What was received on a connection.
pub(super) enum Arrival<T> {
    /// A whole message.
    Message(T),
    /// Bytes that are kept until the rest arrives.
    Part,
    /// The client has closed its sending side.
    End,
}

impl ClientIo {
    pub(super) fn new(stream: ClientStream, close_mode: Arc<dyn CloseMode>) -> Self {
        Self(Rc::new(Inner {
            stream: RefCell::new(stream),
            input: RefCell::default(),
            close_mode,
            resets_on_close: Cell::new(false),
        }))
    }

    /// Parses the bytes that were received. `parse` removes what it uses.
    pub(super) fn parse<T>(&self, parse: impl FnOnce(&mut BytesMut) -> T) -> T {
        parse(&mut self.0.input.borrow_mut())
    }

    /// Receives more bytes. Returns their number, which is 0 if the client has closed its sending side.
    pub(super) fn poll_receive(&self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let mut stream = self.0.stream.borrow_mut();
        let mut input = self.0.input.borrow_mut();
        input.reserve(READ_BYTES);
        pin!(stream.read_buf(&mut *input)).poll(cx)
    }

    /// Receives bytes on a connection that may be idle: it has no buffer until something has to be kept.
    /// `read` returns a message and its length if the bytes begin with a whole one. It is not called if
    /// earlier bytes precede them.
    pub(super) fn poll_receive_first<T, E>(
        &self,
        cx: &mut Context<'_>,
        read: impl FnOnce(&[u8]) -> Result<Option<(T, usize)>, E>,
    ) -> Poll<io::Result<Arrival<Result<T, E>>>> {
        buffers::with_arrivals(|arrivals| {
            let mut arrivals = ReadBuf::new(arrivals);
            ready!(Pin::new(&mut *self.0.stream.borrow_mut()).poll_read(cx, &mut arrivals))?;
            let mut arrived = arrivals.filled();
            if arrived.is_empty() {
                return Poll::Ready(Ok(Arrival::End));
            }
            let mut input = self.0.input.borrow_mut();
            let mut arrival = Arrival::Part;
            if input.is_empty() {
                match read(arrived) {
                    Ok(Some((message, length))) => {
                        arrived = &arrived[length..];
                        arrival = Arrival::Message(Ok(message));
                    }
                    Ok(None) => {}
                    Err(error) => return Poll::Ready(Ok(Arrival::Message(Err(error)))),
                }
            }
            if !arrived.is_empty() {
                if input.capacity() == 0 {
                    *input = buffers::take();
                }
                input.extend_from_slice(arrived);
            }
            Poll::Ready(Ok(arrival))
        })
    }

    /// Returns whether the client has closed its sending side. If not, the task is woken when it does.
    pub(super) fn is_half_closed(&self, cx: &mut Context<'_>) -> io::Result<bool> {
        self.0.stream.borrow_mut().is_half_closed(cx)
    }

    /// Ready when there has been nothing to write for `limit`.
    pub(super) fn poll_pause(&self, limit: Duration, cx: &mut Context<'_>) -> Poll<()> {
        self.0.stream.borrow_mut().poll_pause(limit, cx)
    }

    /// Sets whether the connection ends with a reset, even if its task is aborted or the process is killed.
    #[inline]
    pub(super) fn set_reset_on_close(&self, resets: bool) {
        if self.0.resets_on_close.replace(resets) != resets {
            self.0.close_mode.set_reset(resets);
        }
    }

    /// Returns whether the connection ends with a reset.
    pub(super) fn resets_on_close(&self) -> bool {
        self.0.resets_on_close.get()
    }

    /// Gives the buffer back if everything that was received has been parsed.
    pub(super) fn release_buffer(&self) {
        let mut input = self.0.input.borrow_mut();
        if input.is_empty() {
            buffers::give_back(std::mem::take(&mut *input));
        }
    }

    /// Returns whether [`into_stream`](Self::into_stream) would lose nothing.
    pub(super) fn can_park(&self) -> bool {
        Rc::strong_count(&self.0) == 1
            && self.0.input.borrow().is_empty()
            && !self.0.stream.borrow().has_read_ahead()
    }

    /// Returns the bare stream, unless there are other clones.
    pub(super) fn into_stream(self) -> Option<Stream> {
        Some(Rc::into_inner(self.0)?.stream.into_inner().into_inner())
    }

    /// Takes the bytes that were received and not parsed.
    pub(super) fn take_input(&self) -> Bytes {
        self.0.input.borrow_mut().split().freeze()
    }
}

impl AsyncRead for ClientIo {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.stream.borrow_mut()).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ClientIo {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.stream.borrow_mut()).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut *self.0.stream.borrow_mut()).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.stream.borrow().is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.stream.borrow_mut()).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.stream.borrow_mut()).poll_shutdown(cx)
    }
}

/// How much is received at once.
const READ_BYTES: usize = 8 * 1024;
