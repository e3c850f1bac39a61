//! A TCP connection as one side of a splice.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use graticule_node_runtime::world::{CloseMode, Stream};
use tokio::io::{AsyncReadExt, AsyncWrite};

use super::{CHUNK_BYTES_MAX, Side};

/// The connection of a client or backend. It has no buffer while it is idle.
pub(crate) struct Socket {
    stream: RefCell<Stream>,
    close_mode: Option<Arc<dyn CloseMode>>,
    unread: Cell<Bytes>,
    /// The size of the next buffer. It follows the traffic, because a tunnel keeps each one until it is acknowledged.
    read_bytes: Cell<usize>,
}

impl Socket {
    pub(crate) fn new(stream: Stream, close_mode: Option<Arc<dyn CloseMode>>) -> Self {
        if let Some(close_mode) = &close_mode {
            close_mode.set_reset(true);
        }
        Self {
            stream: RefCell::new(stream),
            close_mode,
            unread: Cell::default(),
            read_bytes: Cell::new(READ_BYTES_MIN),
        }
    }

    /// Lets the next read return bytes that were taken from the stream before.
    pub(crate) fn unread(&self, bytes: Bytes) {
        self.unread.set(bytes);
    }
}

impl Side for Socket {
    async fn read(&self) -> io::Result<Option<Bytes>> {
        let unread = self.unread.take();
        if !unread.is_empty() {
            return Ok(Some(unread));
        }
        poll_fn(|cx| {
            let mut buffer = BytesMut::with_capacity(self.read_bytes.get());
            let mut stream = self.stream.borrow_mut();
            let read = ready!(pin!(stream.read_buf(&mut buffer)).poll(cx))?;
            self.read_bytes.set((4 * read).clamp(READ_BYTES_MIN, CHUNK_BYTES_MAX));
            Poll::Ready(Ok((read > 0).then(|| buffer.freeze())))
        })
        .await
    }

    async fn write(&self, mut bytes: Bytes) -> io::Result<()> {
        while !bytes.is_empty() {
            match poll_fn(|cx| Pin::new(&mut *self.stream.borrow_mut()).poll_write(cx, &bytes)).await? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                written => bytes.advance(written),
            }
        }
        Ok(())
    }

    async fn finish(&self) -> io::Result<()> {
        poll_fn(|cx| Pin::new(&mut *self.stream.borrow_mut()).poll_shutdown(cx)).await
    }

    fn complete(&self) {
        if let Some(close_mode) = &self.close_mode {
            close_mode.set_reset(false);
        }
    }
}

const READ_BYTES_MIN: usize = 4 * 1024;
