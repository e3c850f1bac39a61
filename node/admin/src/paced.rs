//! Writes long responses in steps, because the control runtime must not be blocked while the kernel
//! copies megabytes.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream that lets other tasks run after every [`STEP_BYTES`] that it writes.
#[derive(Debug)]
pub(super) struct Paced<S> {
    stream: S,
    /// The number of bytes that were written since other tasks could run.
    written: usize,
}

impl<S> Paced<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, written: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.written >= STEP_BYTES {
            self.written = 0;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let step = &bytes[..bytes.len().min(STEP_BYTES - self.written)];
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, step))?;
        self.written += written;
        Poll::Ready(Ok(written))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let first = pieces.iter().find(|piece| !piece.is_empty());
        self.poll_write(cx, first.map_or(&[], |piece| piece))
    }

    /// The HTTP library would otherwise copy a response of several megabytes at once.
    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Takes the kernel less than 1 ms, including the delivery to a recipient on the same machine.
const STEP_BYTES: usize = 256 * 1024;

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use graticule_node_link::testing::run;
    use graticule_node_runtime::task;
    use tokio::io::{AsyncWriteExt, sink};

    use super::*;

    #[test]
    fn other_tasks_run_while_long_response_is_written() {
        run(async {
            let turns = Rc::new(Cell::new(0));
            let other = Rc::clone(&turns);
            let _task = task::spawn("other", async move {
                loop {
                    other.set(other.get() + 1);
                    tokio::task::yield_now().await;
                }
            });
            Paced::new(sink()).write_all(&vec![0; 8 * STEP_BYTES]).await.unwrap();
            assert!(turns.get() >= 7, "{}", turns.get());
        });
    }
}
