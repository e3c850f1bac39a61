//! Lingering close: reads on after the last response, so that the client can receive it.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// A connection on which nothing more is sent. Closing it with unread bytes would reset it, and the
/// reset can overtake the last response. So what the client still sends is read and discarded until it
/// closes, or sends nothing for a while.
#[derive(derive_more::Debug)]
#[debug("LingeringClose {{ begun: {:?} }}", self.has_started())]
pub(super) struct LingeringClose {
    /// How long the client may send nothing before the connection is closed.
    idle_max: Duration,
    /// Set by the first poll.
    timers: Option<Timers>,
}

struct Timers {
    /// Fires when the client has sent nothing for `idle_max`, or at `end`.
    alarm: Pin<Box<Sleep>>,
    /// When the connection is closed even if the client keeps sending.
    end: Instant,
}

impl Default for LingeringClose {
    fn default() -> Self {
        Self::new(LINGER_TIMEOUT)
    }
}

impl LingeringClose {
    /// Creates a lingering close that ends when the client has sent nothing for `idle_max`.
    pub(super) fn new(idle_max: Duration) -> Self {
        Self { idle_max, timers: None }
    }

    /// Returns whether it has been polled.
    pub(super) fn has_started(&self) -> bool {
        self.timers.is_some()
    }

    /// Ready when the connection may be closed.
    pub(super) fn poll<T: AsyncRead + Unpin>(&mut self, stream: &mut T, cx: &mut Context<'_>) -> Poll<()> {
        let idle_max = self.idle_max;
        let Timers { alarm, end } = self.timers.get_or_insert_with(|| Timers {
            alarm: Box::pin(sleep(idle_max)),
            end: Instant::now() + LINGER_TIME_MAX,
        });
        let mut discarded = [0; 8_192];
        // The alarm is checked before each read, so that a client that never pauses cannot keep the
        // connection open.
        while alarm.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            match Pin::new(&mut *stream).poll_read(cx, &mut buffer) {
                Poll::Ready(Ok(())) if !buffer.filled().is_empty() => {
                    alarm.as_mut().reset((Instant::now() + idle_max).min(*end));
                }
                Poll::Ready(_) => return Poll::Ready(()),
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(())
    }
}

/// How long a client may send nothing after its last response before its connection is closed.
pub(super) const LINGER_TIMEOUT: Duration = Duration::from_secs(1);
/// Like [`LINGER_TIMEOUT`], for a client whose response was sent in the middle of its upload.
pub(super) const UPLOAD_LINGER_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest time for which a connection is read after its last response; nginx has the same default
/// (`lingering_time`).
const LINGER_TIME_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::AsyncWriteExt;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(flavor = "local", start_paused = true)]
    async fn lingering_close_ends_when_client_closes_or_times_out() {
        let started_at = Instant::now();
        for closes in [true, false] {
            let (mut client, mut stream) = tokio::io::duplex(64);
            let mut linger = LingeringClose::default();
            let sending = async {
                // More than the buffer between both ends holds, so it must be read.
                client.write_all(&[7; 10_000]).await.unwrap();
                if closes {
                    drop(client);
                    return None;
                }
                Some(client)
            };
            let (_client, ()) = tokio::join!(sending, poll_fn(|cx| linger.poll(&mut stream, cx)));
            let expected = if closes { Duration::ZERO } else { LINGER_TIMEOUT };
            assert!(started_at.elapsed() >= expected && started_at.elapsed() < expected + LINGER_TIMEOUT);
        }
    }
}
