//! An HTTP/1.1 connection to a backend that has switched protocols, and carries bytes in both
//! directions.

use std::future::Future;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::Stream;
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};

use crate::body::{AdaptiveBuffer, Reader};

/// Reads the backend's data. A task sends the client's data until this is dropped.
#[derive(derive_more::Debug)]
#[debug("Upgraded {{ pieces: {pieces:?}, .. }}")]
pub(super) struct Upgraded {
    reader: ReadHalf<Stream>,
    /// Data that arrived together with the head of the response.
    opening: Bytes,
    pieces: AdaptiveBuffer,
    _sending: Task,
}

impl Upgraded {
    /// Sends `input` through the stream of an HTTP/1.1 connection, and reads from it. `opening` was
    /// already received.
    pub(super) fn http1(stream: Stream, opening: Bytes, input: Reader) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        let sending = task::spawn("upgraded backend connection", async move {
            if let Err(error) = send(input, writer).await {
                tracing::debug!(%error, "upgraded backend connection ended early");
            }
        });
        Self { reader, opening, pieces: AdaptiveBuffer::default(), _sending: sending }
    }

    /// Returns the next bytes, which are empty at the end of the stream.
    pub(super) fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        if !self.opening.is_empty() {
            return Poll::Ready(Ok(std::mem::take(&mut self.opening)));
        }
        ready!(pin!(self.reader.read_buf(self.pieces.read_buffer())).poll(cx))
            .or_else(end_without_close_notify)?;
        Poll::Ready(Ok(self.pieces.take()))
    }
}

/// Takes a TLS connection that closes without `close_notify` for ended, as browsers do, because many servers close that
/// way. A message with a length or chunks is still found to be incomplete, and a reset is still an error.
pub(super) fn end_without_close_notify(error: io::Error) -> io::Result<usize> {
    if error.kind() == io::ErrorKind::UnexpectedEof { Ok(0) } else { Err(error) }
}

/// Sends all of `input`, and then shuts down this direction. If `input` fails, the other half closes the
/// stream.
async fn send(mut input: Reader, mut writer: WriteHalf<Stream>) -> Result<(), BodyError> {
    while let Some(frame) = input.frame().await {
        let Ok(piece) = frame?.into_data() else { continue };
        writer.write_all(&piece).await?;
        writer.flush().await?;
    }
    Ok(writer.shutdown().await?)
}
