//! Detects whether a half-closed client still waits for its response.
//!
//! TCP reports a client that has only closed its sending side and one that has closed its socket in the
//! same way. The second responds with a reset when it is sent something. So while the response is not
//! ready, its first bytes are sent, which are always the same.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use graticule_node_runtime::world::{Stream, WriteTimeoutStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// A client connection on which the beginning of a status line can be sent before the response is ready.
#[derive(Debug)]
pub(super) struct ProbedStream {
    stream: WriteTimeoutStream,
    /// The number of bytes of the next status line that have already been sent.
    sent_ahead: usize,
    /// Fires when the next byte is to be sent, or a pause is too long. Every write removes it.
    alarm: Option<Pin<Box<Sleep>>>,
    /// Time until `alarm` fires again; doubles with each byte.
    pause: Duration,
}

impl ProbedStream {
    pub(super) fn new(stream: WriteTimeoutStream) -> Self {
        Self { stream, sent_ahead: 0, alarm: None, pause: Duration::ZERO }
    }

    pub(super) fn into_inner(self) -> Stream {
        self.stream.into_inner()
    }

    /// Sends one byte of the status line after `delay`, and further ones at doubling intervals. Must be
    /// polled while a half-closed client waits for a response. Returns an error if the client is gone.
    pub(super) fn probe(&mut self, delay: Duration, cx: &mut Context<'_>) -> io::Result<()> {
        let Self { stream, sent_ahead, alarm, pause } = self;
        let alarm = alarm.get_or_insert_with(|| {
            *pause = delay;
            Box::pin(sleep(delay))
        });
        while alarm.as_mut().poll(cx).is_ready() {
            let Some(byte) = STATUS_LINE.get(*sent_ahead..=*sent_ahead) else { return Ok(()) };
            if let Poll::Ready(written) = Pin::new(&mut *stream).poll_write(cx, byte) {
                *sent_ahead += written?;
                // Bytes that are not flushed now are flushed with the response.
                let _ = Pin::new(&mut *stream).poll_flush(cx)?;
            }
            *pause *= 2;
            alarm.as_mut().reset(Instant::now() + *pause);
        }
        Ok(())
    }

    /// Ready when there has been nothing to write for `limit`, which counts from the first call after the last
    /// attempt to write.
    pub(super) fn poll_pause(&mut self, limit: Duration, cx: &mut Context<'_>) -> Poll<()> {
        self.alarm.get_or_insert_with(|| Box::pin(sleep(limit))).as_mut().poll(cx)
    }

    /// Stops probing. Returns how many leading bytes of `piece` have already been sent, or `None` if
    /// none have.
    fn skip(&mut self, piece: &[u8]) -> Option<usize> {
        self.alarm = None;
        let skipped = self.sent_ahead.min(piece.len());
        self.sent_ahead -= skipped;
        (skipped > 0).then_some(skipped)
    }
}

impl AsyncRead for ProbedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for ProbedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.skip(bytes) {
            Some(skipped) => Poll::Ready(Ok(skipped)),
            None => Pin::new(&mut self.stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let first = pieces.iter().find(|piece| !piece.is_empty());
        match first.and_then(|piece| self.skip(piece)) {
            Some(skipped) => Poll::Ready(Ok(skipped)),
            None => Pin::new(&mut self.stream).poll_write_vectored(cx, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = Pin::new(&mut self.stream).poll_flush(cx);
        if flushed.is_pending() {
            self.alarm = None;
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// The bytes with which every HTTP/1 response begins.
const STATUS_LINE: &[u8] = b"HTTP/1.";
