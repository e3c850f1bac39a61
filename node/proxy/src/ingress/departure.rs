//! Detects an HTTP/1 client that leaves before its response, or while that pauses.
//!
//! TCP reports a client that has only closed its sending side and one that has closed its socket in the same way.
//! The first does so together with its request, and the second at any time. So the moment tells them apart.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use graticule_node_http::http1::Framing;
use tokio::io::AsyncWrite;
use tokio::time::Instant;

use super::client_io::ClientIo;

/// What is known about the client of a response.
#[derive(Debug, Clone, Copy, Default)]
pub(super) enum Presence {
    /// The response has not had to wait yet.
    #[default]
    Unknown,
    /// It is still sending its request, whose reader notices if it leaves.
    Uploading,
    /// It has kept its sending side open since the response first had to wait, or since the end of its upload.
    Connected { since: Instant, after_upload: bool },
    /// It has closed its sending side together with the request, and waits for the response.
    Waiting,
    /// It has closed its sending side so soon that this may have crossed the beginning of the response.
    Doubtful,
    /// It has closed its sending side later.
    Gone,
}

impl Presence {
    /// Fails if the client has left. Must be called whenever the writer of a response with this `framing` is
    /// pending after the end of the request. A half-closed client is given up after a pause of `pause_max`.
    pub(super) fn check(
        &mut self,
        io: &ClientIo,
        framing: Option<Framing>,
        pause_max: Duration,
        cx: &mut Context<'_>,
    ) -> io::Result<()> {
        *self = self.next(io.is_half_closed(cx)?);
        let limit = match self {
            Self::Unknown | Self::Uploading | Self::Connected { .. } => return Ok(()),
            Self::Waiting => pause_max,
            Self::Doubtful | Self::Gone => PAUSE_AFTER_CLOSE_MAX,
        };
        if io.poll_pause(limit, cx).is_pending() {
            return Ok(());
        }
        if !matches!(self, Self::Doubtful) || framing != Some(Framing::Chunked) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        // A closed socket responds to any byte with a reset. The size of the next chunk may have a leading zero.
        // If no chunk follows, lenient clients must not take that zero for the last one.
        io.set_reset_on_close(true);
        let mut stream = io.clone();
        if let Poll::Ready(written) = Pin::new(&mut stream).poll_write(cx, b"0") {
            written?;
            // What is not flushed now is flushed with that chunk.
            let _ = Pin::new(&mut stream).poll_flush(cx)?;
        }
        *self = Self::Waiting;
        self.check(io, framing, pause_max, cx)
    }

    pub(super) fn next(self, is_half_closed: bool) -> Self {
        match self {
            Self::Unknown | Self::Uploading if is_half_closed => Self::Waiting,
            Self::Unknown => Self::Connected { since: Instant::now(), after_upload: false },
            Self::Uploading => Self::Connected { since: Instant::now(), after_upload: true },
            Self::Connected { since, after_upload } if is_half_closed => {
                if since.elapsed() > CROSSING_TIME {
                    Self::Gone
                } else if after_upload {
                    Self::Waiting
                } else {
                    Self::Doubtful
                }
            }
            _ => self,
        }
    }
}

/// How long after a request the close that was sent together with it may arrive.
const CROSSING_TIME: Duration = Duration::from_millis(100);
/// The pause that ends the response to a client that has closed its sending side after the response began. A
/// response without pauses provokes a reset if the client is really gone.
const PAUSE_AFTER_CLOSE_MAX: Duration = Duration::from_millis(300);
