//! Reads and writes the frames of a tunnel's streams, and handles resets from both sides.

use std::future::{Future, poll_fn};
use std::pin::pin;

use bytes::{Bytes, BytesMut};
use graticule_node_core::Reason;
use graticule_node_core::framing::{self, BodyLength, FramingError, HeadForm, ResponseHeadRef};
use graticule_node_core::headers::Headers;
use http::{HeaderMap, StatusCode};
use quinn::{Connection, SendStream, VarInt, WriteError};

use super::transport::{SEND_WINDOW_BYTES, URGENT_SEND_WINDOW_BYTES};
use crate::buffers;

mod reader;

pub use reader::{FrameReader, ReadError, kind};

/// The reason why a stream is reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reset {
    /// The request was cancelled.
    Cancelled,
    /// The forwarded message was incomplete because its source failed.
    UpstreamFailed,
}

/// Writes the frames of one stream. If it is dropped before the end, the stream is reset.
#[derive(Debug)]
pub struct FrameWriter {
    stream: SendStream,
    connection: Connection,
    buffer: BytesMut,
    length: BodyLength,
    head_form: HeadForm,
    accepted: bool,
    informational: usize,
    /// The number of body bytes that are still sent with priority over longer bodies.
    urgent: usize,
    ended: bool,
}

impl FrameWriter {
    /// Returns an empty buffer with sufficient capacity for most messages. The writer gives it back.
    pub fn buffer() -> BytesMut {
        let mut buffer = buffers::take();
        buffer.reserve(MESSAGE_BYTES_EXPECTED);
        buffer
    }

    /// Creates a writer for `stream` of `connection`. The contents of `buffer` are written first.
    pub fn new(connection: Connection, stream: SendStream, buffer: BytesMut) -> Self {
        Self {
            stream,
            connection,
            buffer,
            length: BodyLength::None,
            head_form: HeadForm::default(),
            accepted: false,
            informational: 0,
            urgent: URGENT_BYTES_MAX,
            ended: false,
        }
    }

    /// Sets the encoding of heads that the peer supports.
    pub(crate) fn set_head_form(&mut self, form: HeadForm) {
        self.head_form = form;
    }

    /// Sets the length of the body that follows.
    pub(crate) fn set_length(&mut self, length: BodyLength) {
        self.length = length;
    }

    /// Sends the frame with which the serving node accepts the request.
    pub async fn accepted(&mut self) -> Result<(), WriteError> {
        self.accepted = true;
        // This is the first frame, so the buffer is empty.
        let accepted = Bytes::from_static(&framing::ACCEPTED);
        written(&self.connection, self.urgent, self.stream.write_chunk(accepted)).await
    }

    /// Like [`accepted`](Self::accepted), but sends the frame together with the next write.
    pub(crate) fn accepted_with_next(&mut self) {
        self.accepted = true;
        self.buffer.extend_from_slice(&framing::ACCEPTED);
    }

    /// Sends the frame with which the serving node refuses the request, and finishes the stream.
    pub async fn refused(mut self, reason: Reason) -> Result<(), WriteError> {
        framing::encode_refused(reason, &mut self.buffer);
        self.finish().await
    }

    /// Sends an informational response. Those that cannot be encoded, or exceed the maximum number, are
    /// dropped.
    pub async fn informational(&mut self, status: StatusCode, headers: &Headers) -> Result<(), WriteError> {
        if self.informational == framing::INFORMATIONAL_MAX {
            return Ok(());
        }
        self.informational += 1;
        if let Err(error) = framing::encode_informational(status, headers, &mut self.buffer) {
            tracing::debug!(%error, "cannot encode an informational response; dropping it");
        }
        self.flush().await
    }

    /// Buffers the head of a response, which is sent together with the next write.
    pub fn head(&mut self, head: ResponseHeadRef<'_>) -> Result<(), FramingError> {
        self.length = head.body;
        head.encode(self.head_form, &mut self.buffer)
    }

    /// Sends a part of the body.
    pub async fn data(&mut self, mut chunk: Bytes) -> Result<(), WriteError> {
        while !chunk.is_empty() {
            let part = chunk.split_to(chunk.len().min(framing::DATA_BYTES_MAX));
            self.passes(part.len());
            // Cannot fail, because the parts are within the maximum length.
            let _ = framing::encode_data_header(part.len(), &mut self.buffer);
            if part.len() <= COPY_BYTES_MAX {
                self.buffer.extend_from_slice(&part);
                self.flush().await?;
            } else {
                let mut both = [self.buffer.split().freeze(), part];
                let write = self.stream.write_all_chunks(&mut both);
                written(&self.connection, self.urgent, write).await?;
            }
        }
        Ok(())
    }

    /// Counts body bytes, and lowers the priority of the stream after the first ones. If bandwidth is
    /// limited, heads, short bodies and the beginnings of long ones are sent before the rest of long
    /// bodies.
    fn passes(&mut self, bytes: usize) {
        if self.urgent > 0 && self.urgent <= bytes {
            // Fails only if the stream has ended already.
            let _ = self.stream.set_priority(BULK);
        }
        self.urgent = self.urgent.saturating_sub(bytes);
    }

    /// Buffers the trailers. If one of them cannot be encoded, all are dropped.
    pub fn trailers(&mut self, trailers: &HeaderMap) {
        match framing::encode_trailers(&Headers::from(trailers), &mut self.buffer) {
            Ok(()) => self.length = BodyLength::None,
            Err(error) => tracing::debug!(%error, "cannot encode trailers; dropping them"),
        }
    }

    /// Sends the buffered frames.
    pub async fn flush(&mut self) -> Result<(), WriteError> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        // Copied, so that unacknowledged data uses no more memory than necessary.
        written(&self.connection, self.urgent, self.stream.write_all(&self.buffer)).await?;
        self.buffer.clear();
        Ok(())
    }

    /// Sends the buffered frames and finishes the stream.
    pub async fn finish(mut self) -> Result<(), WriteError> {
        if self.length == BodyLength::Unknown {
            framing::encode_end(&mut self.buffer);
        }
        self.flush().await?;
        self.ended = true;
        // Fails only if the stream has ended already.
        let _ = self.stream.finish();
        Ok(())
    }

    /// Resets the stream because the message remains incomplete.
    pub fn reset(mut self, reset: Reset) {
        self.ended = true;
        let _ = self.stream.reset(code(reset));
    }

    /// Waits until the peer stops reading or the connection is closed.
    pub fn stopped(&self) -> impl Future<Output = ()> + 'static {
        let stopped = self.stream.stopped();
        async move {
            // The result does not matter: the peer has stopped reading in any case.
            let _ = stopped.await;
        }
    }
}

impl Drop for FrameWriter {
    fn drop(&mut self) {
        buffers::give_back(std::mem::take(&mut self.buffer));
        if !self.ended {
            // A reset can overtake earlier data, so its code must say whether `accepted` was sent.
            let reset = if self.accepted { Reset::UpstreamFailed } else { Reset::Cancelled };
            let _ = self.stream.reset(code(reset));
        }
    }
}

/// Completes `write`. If its stream is `urgent`, a larger send window applies, which long bodies cannot
/// fill. Otherwise, it could wait forever, because long bodies use all of the available window.
async fn written<W: Future>(connection: &Connection, urgent: usize, write: W) -> W::Output {
    let mut write = pin!(write);
    poll_fn(|cx| {
        let written = write.as_mut().poll(cx);
        if written.is_ready() || urgent == 0 {
            return written;
        }
        connection.set_send_window(URGENT_SEND_WINDOW_BYTES);
        let written = write.as_mut().poll(cx);
        connection.set_send_window(SEND_WINDOW_BYTES);
        written
    })
    .await
}

fn code(reset: Reset) -> VarInt {
    VarInt::from_u32(match reset {
        Reset::Cancelled => framing::reset::CANCELLED,
        Reset::UpstreamFailed => framing::reset::UPSTREAM_FAILED,
    })
}

/// The initial capacity of buffers: the size of a typical head with a short body.
const MESSAGE_BYTES_EXPECTED: usize = 2 * 1024;
/// The number of first bytes of a body that are as urgent as heads. Streams begin with priority 0.
const URGENT_BYTES_MAX: usize = 64 * 1024;
const BULK: i32 = -1;
/// Parts up to this size are copied, which is cheaper than sending a second chunk.
const COPY_BYTES_MAX: usize = 2 * 1024;

#[cfg(test)]
mod tests;
