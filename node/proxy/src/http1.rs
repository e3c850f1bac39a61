//! Writes HTTP/1.1 messages: the head together with the first part of the body, then the rest as the
//! body yields it.

use std::fmt;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use graticule_node_base::BodyError;
use graticule_node_http::headers::Headers;
use graticule_node_http::http1::{Framing, write_chunk_size, write_last_chunk};
use http_body::{Body, Frame};
use tokio::io::AsyncWrite;

/// The part of a message that has not been written.
pub struct MessageWriter<B> {
    body: B,
    coding: Coding,
    output: Output,
    stage: Stage,
    /// Whether `output` contains the end of the message.
    is_last: bool,
    reads_ahead: bool,
}

/// The progress of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Nothing was written.
    New,
    /// The head may have been written.
    Begun,
    /// The recipient has not got the whole message and never will.
    Failed,
}

/// How the body is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Coding {
    /// As it is. The declared length still requires this many bytes.
    Length(u64),
    Chunked {
        has_trailers: bool,
    },
    /// As it is, until the connection is closed.
    UntilClose,
}

/// Why a message cannot be written.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// The body has failed.
    #[error("{0}")]
    Body(BodyError),
    /// The connection accepts no more data.
    #[error("{0}")]
    Connection(io::Error),
}

/// Bytes that wait to be written. Only long pieces of a body are not copied into a buffer.
#[derive(Default)]
struct Output {
    front: BytesMut,
    piece: Bytes,
    back: &'static [u8],
    /// Whether the stream may still hold bytes that it has taken, as TLS does.
    is_unflushed: bool,
}

impl<B> fmt::Debug for MessageWriter<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MessageWriter").field("coding", &self.coding).finish_non_exhaustive()
    }
}

impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> MessageWriter<B> {
    /// Creates a writer of a message whose `head` declares `framing`; without it, the message has no
    /// body.
    pub fn new(head: BytesMut, framing: Option<Framing>, body: B) -> Self {
        let coding = match framing {
            None => Coding::Length(0),
            Some(Framing::Length(length)) => Coding::Length(length),
            Some(Framing::Chunked) => Coding::Chunked { has_trailers: true },
            Some(Framing::UntilClose) => Coding::UntilClose,
        };
        let is_last = framing.is_none() || body.is_end_stream() && !matches!(coding, Coding::Chunked { .. });
        let output = Output { front: head, ..Output::default() };
        Self { body, coding, output, stage: Stage::New, is_last, reads_ahead: false }
    }

    /// Omits the trailers of the body, because the recipient does not expect any.
    pub(crate) fn without_trailers(mut self) -> Self {
        if let Coding::Chunked { has_trailers } = &mut self.coding {
            *has_trailers = false;
        }
        self
    }

    /// Polls the body until it is pending before anything is written, so that small pieces leave
    /// together.
    pub(crate) fn reading_ahead(mut self) -> Self {
        self.reads_ahead = true;
        self
    }

    /// Writes as much as possible. Completes when everything is written.
    pub fn poll<W: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut W,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), WriteError>> {
        if self.has_failed() {
            return Poll::Ready(Ok(()));
        }
        let polled = self.poll_all(stream, cx);
        if matches!(polled, Poll::Ready(Err(_))) {
            self.stage = Stage::Failed;
        }
        polled
    }

    fn poll_all<W: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut W,
        cx: &mut Context<'_>,
    ) -> Poll<Result<(), WriteError>> {
        loop {
            // The body is not polled while the recipient takes nothing, because that counts as waiting
            // for its sender.
            let may_read = !self.is_last && (self.stage == Stage::New || self.output.is_gone());
            let is_waiting = may_read && self.poll_pieces(cx).map_err(WriteError::Body)?.is_pending();
            if self.coding == Coding::Length(0) && !self.is_last {
                // The head alone would be a whole message, so the end of an empty body must be certain.
                if is_waiting {
                    return Poll::Pending;
                }
                continue;
            }
            self.stage = Stage::Begun;
            if !self.output.is_gone() {
                ready!(self.output.poll_write(stream, cx)).map_err(WriteError::Connection)?;
            }
            if self.is_last {
                return Poll::Ready(Ok(()));
            }
            if is_waiting {
                return Poll::Pending;
            }
        }
    }

    /// Returns whether something is left to be written.
    pub(crate) fn is_pending(&self) -> bool {
        let is_complete = self.is_last && self.output.is_gone();
        !self.has_failed() && !is_complete
    }

    /// Returns whether the recipient has not got the whole message and never will.
    pub(crate) fn has_failed(&self) -> bool {
        self.stage == Stage::Failed
    }

    /// Returns the buffer of a message that is complete.
    pub(crate) fn into_buffer(self) -> BytesMut {
        self.output.front
    }

    /// Puts the next part of the body into `output`, or several if it reads ahead.
    fn poll_pieces(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        ready!(self.poll_body(cx))?;
        while self.reads_ahead && !self.is_last && self.output.has_capacity() {
            ready!(self.poll_body(cx))?;
        }
        Poll::Ready(Ok(()))
    }

    /// Puts the next part of the body into `output`.
    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), BodyError>> {
        match ready!(Pin::new(&mut self.body).poll_frame(cx)).transpose()?.map(Frame::into_data) {
            Some(Ok(data)) => self.put_data(data)?,
            Some(Err(frame)) => self.put_end(&Headers::from(&frame.into_trailers().unwrap_or_default()))?,
            None => self.put_end(&Headers::new())?,
        }
        if !self.is_last && self.body.is_end_stream() {
            self.put_end(&Headers::new())?;
        }
        Poll::Ready(Ok(()))
    }

    fn put_data(&mut self, data: Bytes) -> Result<(), BodyError> {
        if data.is_empty() {
            return Ok(());
        }
        match &mut self.coding {
            Coding::Length(missing) => {
                // The recipient would take the excess for another message.
                *missing =
                    missing.checked_sub(data.len() as u64).ok_or("a body that is longer than declared")?;
                self.is_last = *missing == 0;
                self.output.put(data, b"");
            }
            Coding::Chunked { .. } => {
                write_chunk_size(&mut self.output.front, data.len());
                self.output.put(data, b"\r\n");
            }
            Coding::UntilClose => self.output.put(data, b""),
        }
        Ok(())
    }

    fn put_end(&mut self, trailers: &Headers) -> Result<(), BodyError> {
        match self.coding {
            // Trailers are polled only after the last piece is written.
            Coding::Chunked { .. } if !self.output.piece.is_empty() => self.output.back = b"\r\n0\r\n\r\n",
            Coding::Chunked { has_trailers: true } => write_last_chunk(&mut self.output.front, trailers),
            Coding::Chunked { .. } => write_last_chunk(&mut self.output.front, &Headers::new()),
            Coding::Length(0) | Coding::UntilClose => {}
            Coding::Length(_) => return Err("a body that is shorter than declared".into()),
        }
        self.is_last = true;
        Ok(())
    }
}

impl Output {
    fn is_empty(&self) -> bool {
        self.front.is_empty() && self.piece.is_empty() && self.back.is_empty()
    }

    /// Returns whether everything has been written and flushed.
    fn is_gone(&self) -> bool {
        self.is_empty() && !self.is_unflushed
    }

    /// Returns whether more data can be appended.
    fn has_capacity(&self) -> bool {
        self.piece.is_empty() && self.back.is_empty() && self.front.len() < COPIED_BYTES_MAX
    }

    /// Appends `data` and `end`.
    fn put(&mut self, data: Bytes, end: &'static [u8]) {
        if data.len() <= COPIED_BYTES_MAX {
            self.front.extend_from_slice(&data);
            self.front.extend_from_slice(end);
        } else {
            self.piece = data;
            self.back = end;
        }
    }

    fn poll_write<W: AsyncWrite + Unpin>(
        &mut self,
        stream: &mut W,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.is_empty() {
            let written = if self.piece.is_empty() && self.back.is_empty() {
                ready!(Pin::new(&mut *stream).poll_write(cx, &self.front))?
            } else {
                let slices = [&self.front[..], &self.piece, self.back].map(IoSlice::new);
                ready!(Pin::new(&mut *stream).poll_write_vectored(cx, &slices))?
            };
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.is_unflushed = true;
            self.advance(written);
        }
        ready!(Pin::new(stream).poll_flush(cx))?;
        self.is_unflushed = false;
        Poll::Ready(Ok(()))
    }

    fn advance(&mut self, mut written: usize) {
        if written < self.front.len() {
            return self.front.advance(written);
        }
        written -= self.front.len();
        // Unlike advancing, this keeps the whole capacity for the next message.
        self.front.clear();
        let piece = written.min(self.piece.len());
        self.piece.advance(piece);
        self.back = self.back.get(written - piece..).unwrap_or_default();
    }
}

/// Up to this length, copying a piece is cheaper than writing it separately.
const COPIED_BYTES_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests;
