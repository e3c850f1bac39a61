//! Copies the bytes of a connection between two sides, without reading them.
//!
//! Each direction ends by itself, so half-closed connections work. A side that is dropped before both have ended is
//! reset, so a failure never looks like an orderly end.

use std::cell::Cell;
use std::io::{self, ErrorKind};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep_until, timeout};

mod pipe;
mod socket;

pub(crate) use pipe::Pipe;
pub(crate) use socket::Socket;

/// One side of a spliced connection. One read and one write can be in progress at a time.
pub(crate) trait Side {
    /// Returns the next bytes, or `None` at their orderly end. It can be cancelled without losing any.
    async fn read(&self) -> io::Result<Option<Bytes>>;

    /// Fails with [`ErrorKind::BrokenPipe`] if the peer no longer reads, but what it has sent may be complete.
    async fn write(&self, bytes: Bytes) -> io::Result<()>;

    /// Ends the sending direction.
    async fn finish(&self) -> io::Result<()>;

    /// Completes if the peer is known to have stopped reading.
    async fn closed(&self) {
        std::future::pending::<()>().await;
    }

    /// Called when both directions have ended, so that dropping the side no longer resets it.
    fn complete(&self) {}
}

/// Copies until both directions have ended, one side fails, or nothing has been sent for `idle_max`.
pub(crate) async fn splice(client: &impl Side, upstream: &impl Side, idle_max: Duration) {
    let last_moved = Cell::new(Instant::now());
    let copying = async {
        tokio::try_join!(biased; copy(client, upstream, &last_moved), copy(upstream, client, &last_moved))
    };
    let copied = tokio::select! {
        biased;
        copied = copying => copied,
        () = idle(&last_moved, idle_max) => Err(ErrorKind::TimedOut.into()),
    };
    if let Err(error) = copied {
        return tracing::debug!(%error, "resetting a spliced connection");
    }
    client.complete();
    upstream.complete();
    // Closing a socket with unread bytes resets it, and the reset can overtake the last data.
    let _ = timeout(LINGER, async { tokio::join!(discard(client), discard(upstream)) }).await;
}

async fn copy(from: &impl Side, to: &impl Side, last_moved: &Cell<Instant>) -> io::Result<()> {
    let mut closed = pin!(to.closed());
    let written = loop {
        let read = tokio::select! {
            biased;
            read = from.read() => read?,
            () = &mut closed => return Ok(()),
        };
        last_moved.set(Instant::now());
        let Some(bytes) = read else { break to.finish().await };
        if let Err(error) = to.write(bytes).await {
            break Err(error);
        }
    };
    match written {
        // The other direction delivers what that side has sent, and then finds out how it has ended.
        Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::NotConnected) => Ok(()),
        written => written,
    }
}

async fn idle(last_moved: &Cell<Instant>, idle_max: Duration) {
    while last_moved.get().elapsed() < idle_max {
        sleep_until(last_moved.get() + idle_max).await;
    }
}

async fn discard(side: &impl Side) {
    while let Ok(Some(_)) = side.read().await {
        tokio::task::yield_now().await;
    }
}

/// The most bytes that one direction holds between a read and its write.
pub(crate) const CHUNK_BYTES_MAX: usize = 128 * 1024;
/// How long a peer may go on sending after the other side has closed.
const LINGER: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    use super::*;

    fn socket() -> (DuplexStream, Socket) {
        let (peer, stream) = duplex(16);
        (peer, Socket::new(Box::new(stream), None))
    }

    #[tokio::test(start_paused = true)]
    async fn idle_time_counts_from_the_last_byte_in_either_direction() {
        let (_client, near) = socket();
        let (mut backend, far) = socket();
        let started = Instant::now();
        tokio::join!(splice(&near, &far, Duration::from_secs(10)), async {
            tokio::time::sleep(Duration::from_secs(7)).await;
            backend.write_all(b"x").await.unwrap();
        });
        assert_eq!(started.elapsed().as_secs(), 17);
    }

    #[tokio::test(start_paused = true)]
    async fn last_words_of_a_backend_reach_a_client_that_is_still_sending() {
        let (mut client, near) = socket();
        let (mut backend, far) = socket();
        backend.write_all(b"go away").await.unwrap();
        drop(backend);
        client.write_all(b"more").await.unwrap();
        splice(&near, &far, Duration::from_secs(10)).await;
        let mut received = String::new();
        client.read_to_string(&mut received).await.unwrap();
        assert_eq!(received, "go away");
    }
}
