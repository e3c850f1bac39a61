//! Detects what the HTTP library does not report: which frames a backend sends, and when.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};

use graticule_node_http::frame_meter::FrameScanner;
use graticule_node_runtime::world::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::http2_state::ConnectionState;

/// A connection that signals when its first frame has been read: the server's SETTINGS (RFC 9113,
/// section 3.4). It reports reads and frames to `state`.
#[derive(derive_more::Debug)]
#[debug("FrameObserver {{ .. }}")]
pub(super) struct FrameObserver {
    stream: Stream,
    state: Rc<ConnectionState>,
    scanner: FrameScanner,
    /// The number of frames whose headers have been read.
    frames: u64,
    first_frame: Option<oneshot::Sender<()>>,
    has_settings_ack: bool,
}

impl FrameObserver {
    /// Wraps `stream`. The receiver completes when the settings have arrived; it fails if the connection
    /// ends before.
    pub(super) fn listen(stream: Stream, state: Rc<ConnectionState>) -> (Self, oneshot::Receiver<()>) {
        let (sender, receiver) = oneshot::channel();
        let scanner = FrameScanner::default();
        (
            Self { stream, state, scanner, frames: 0, first_frame: Some(sender), has_settings_ack: false },
            receiver,
        )
    }

    fn scan(&mut self, mut bytes: &[u8]) {
        while let Some(header) = self.scanner.next_header(&mut bytes) {
            self.frames += 1;
            self.state.windows.record_small_frames(header.is_small_data().into());
            if header.is_message() {
                self.state.may_ping.set(true);
            } else if header.is_settings_ack() && !self.has_settings_ack {
                self.has_settings_ack = true;
                self.state.windows.record_acknowledgement();
            }
        }
        let has_whole_frame = self.frames > u64::from(self.scanner.is_in_payload());
        if let Some(first_frame) = self.first_frame.take_if(|_| has_whole_frame) {
            // The receiver may have been dropped.
            let _ = first_frame.send(());
        }
    }
}

impl AsyncRead for FrameObserver {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.state.windows.poll_buffer_space(cx));
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(cx, buffer);
        if buffer.filled().len() > before {
            self.state.last_read.set(Instant::now());
            self.state.unanswered_ticks.set(None);
            self.scan(&buffer.filled()[before..]);
        }
        read
    }
}

impl AsyncWrite for FrameObserver {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_http::http2_windows::{ConnectionWindows, WindowSizes};
    use graticule_node_link::testing::run;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::sync::oneshot::error::TryRecvError;

    use super::*;
    use crate::http2::{ReceiveWindows, shared_budget};

    /// A SETTINGS frame with one value, and the header of the next frame.
    const FRAMES: &[u8] = b"\0\0\x06\x04\0\0\0\0\0\0\x08\0\0\0\x01\0\0\0\x04\x01\0\0\0\0";
    const HEAD_BYTES: usize = 9;
    const SETTINGS_BYTES: usize = HEAD_BYTES + 6;

    fn state() -> Rc<ConnectionState> {
        let sizes = WindowSizes { stream_bytes: 65_535, connection_bytes: 65_535 };
        let windows = ConnectionWindows::of_backend(sizes, true);
        ConnectionState::new(ReceiveWindows::new(windows, &shared_budget(256 << 20)))
    }

    #[test]
    fn settings_are_reported_with_their_last_byte() {
        run(async {
            for piece in [1, 4, HEAD_BYTES, SETTINGS_BYTES - 1, SETTINGS_BYTES, FRAMES.len()] {
                let (here, mut there) = tokio::io::duplex(64);
                let (mut observer, mut first_frame) = FrameObserver::listen(Box::new(here), state());
                let mut read = 0;
                for bytes in FRAMES.chunks(piece) {
                    if read < SETTINGS_BYTES {
                        assert_eq!(
                            first_frame.try_recv(),
                            Err(TryRecvError::Empty),
                            "{read}, {piece} at a time"
                        );
                    }
                    there.write_all(bytes).await.unwrap();
                    let mut buffer = vec![0; bytes.len()];
                    observer.read_exact(&mut buffer).await.unwrap();
                    assert_eq!(buffer, bytes);
                    read += bytes.len();
                }
                assert_eq!(first_frame.await, Ok(()), "{piece}");
            }
        });
    }

    #[test]
    fn connection_that_ends_early_reports_no_settings() {
        run(async {
            let (here, mut there) = tokio::io::duplex(64);
            let (mut observer, first_frame) = FrameObserver::listen(Box::new(here), state());
            there.write_all(&FRAMES[..HEAD_BYTES]).await.unwrap();
            drop(there);
            observer.read_to_end(&mut Vec::new()).await.unwrap();
            drop(observer);
            assert!(first_frame.await.is_err());
        });
    }
}
