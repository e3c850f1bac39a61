//! A connection with a timeout for data that the peer does not read.

use std::fmt;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

use super::Stream;

/// A connection on which writing fails if, for a given time, the peer reads none of the data that waits
/// for it, and sends nothing either. The peer's sending counts because many clients read a response only
/// after they have sent their whole request.
pub struct WriteTimeoutStream {
    stream: Stream,
    rest_max: Duration,
    /// Created when a write first has to wait.
    alarm: Option<Pin<Box<Sleep>>>,
    /// Whether a write has been waiting since the alarm was set.
    waiting: bool,
    /// Whether anything was received since the alarm was set.
    has_read: bool,
}

impl fmt::Debug for WriteTimeoutStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteTimeoutStream").field("waiting", &self.waiting).finish_non_exhaustive()
    }
}

impl WriteTimeoutStream {
    /// Wraps `stream`, on which writes may wait for `rest_max`.
    pub fn new(stream: Stream, rest_max: Duration) -> Self {
        Self { stream, rest_max, alarm: None, waiting: false, has_read: false }
    }

    /// Returns the result of a write, or an error if it has waited for too long.
    fn within<T>(&mut self, cx: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            self.waiting = false;
            return written;
        }
        let rest_max = self.rest_max;
        let alarm = self.alarm.get_or_insert_with(|| Box::pin(sleep(rest_max)));
        if !std::mem::replace(&mut self.waiting, true) {
            self.has_read = false;
            alarm.as_mut().reset(Instant::now() + rest_max);
        }
        while alarm.as_mut().poll(cx).is_ready() {
            if !std::mem::take(&mut self.has_read) {
                return Poll::Ready(Err(ErrorKind::TimedOut.into()));
            }
            alarm.as_mut().reset(Instant::now() + rest_max);
        }
        Poll::Pending
    }
}

impl AsyncRead for WriteTimeoutStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.has_read |= buffer.filled().len() > before;
        read
    }
}

impl AsyncWrite for WriteTimeoutStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.within(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bytes);
        self.within(cx, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        self.within(cx, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.within(cx, closed)
    }
}
