//! The byte stream of a client connection, with detection of the HTTP version and metering of frames.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use graticule_node_http::frame_meter::{Flood, FrameLimits, FrameMeter, PREFACE};
use graticule_node_runtime::buffers;
use graticule_node_runtime::world::{Stream, WriteTimeoutStream};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::connection_monitor::ConnectionMonitor;
use super::informational::InformationalQueue;
use super::lingering_close::LingeringClose;
use super::probe::ProbedStream;
use crate::http2::ReceiveWindows;

/// The protocol of a connection, as detected from its first bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    /// HTTP/1.0 or 1.1.
    Http1,
    /// HTTP/2 with prior knowledge.
    Http2,
    /// Another protocol. Its clients could not parse a response.
    Neither,
}

/// The bytes that were read from a stream before the HTTP library read it.
#[derive(Debug, Default)]
pub(super) struct Opening(BytesMut);

impl Opening {
    /// Adds all that has arrived, so that a request needs no second read. Returns the number of bytes.
    fn poll_fill(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<usize>> {
        buffers::with_arrivals(|arrivals| {
            let mut arrivals = ReadBuf::new(arrivals);
            ready!(Pin::new(stream).poll_read(cx, &mut arrivals))?;
            self.0.extend_from_slice(arrivals.filled());
            Poll::Ready(Ok(arrivals.filled().len()))
        })
    }
}

/// Reads until the protocol is known. The caller must set a deadline.
pub(super) async fn sniff(stream: &mut Stream) -> io::Result<(Version, Opening)> {
    let mut opening = Opening::default();
    loop {
        let read = poll_fn(|cx| opening.poll_fill(stream, cx)).await?;
        let seen = &opening.0[..opening.0.len().min(PREFACE.len())];
        if read == 0 || !PREFACE.starts_with(seen) {
            let version = if is_not_http(seen) { Version::Neither } else { Version::Http1 };
            return Ok((version, opening));
        }
        if seen.len() == PREFACE.len() {
            return Ok((Version::Http2, opening));
        }
    }
}

/// Returns whether bytes cannot be the beginning of an HTTP/1 request: they do not begin with a method,
/// or neither a valid target nor a valid version follows it.
fn is_not_http(opening: &[u8]) -> bool {
    // Empty lines before a request are allowed.
    let from = opening.iter().position(|byte| !b"\r\n".contains(byte)).unwrap_or(opening.len());
    let mut parts = opening[from..].split(|byte| *byte == b' ');
    let method = parts.next().unwrap_or_default();
    let is_control = |byte: &u8| !byte.is_ascii() || (byte.is_ascii_control() && !b"\r\n".contains(byte));
    let target = parts.next().filter(|target| !target.is_empty());
    // The version may be incomplete.
    let foreign_version =
        parts.next().is_some_and(|version| !version.iter().zip(HTTP_1).all(|(a, b)| a == b));
    let is_target = |target: &[u8]| target.iter().any(|byte| b"/*:".contains(byte));
    method.iter().any(is_control) || target.is_some_and(|target| foreign_version && !is_target(target))
}

const HTTP_1: &[u8] = b"HTTP/1.";

/// A client's connection from its first byte. Reports reads and writes to the connection's
/// [`ConnectionMonitor`].
#[derive(Debug)]
pub(super) struct ClientStream {
    opening: Opening,
    /// Whether the client has closed its sending side.
    is_half_closed: bool,
    stream: ProbedStream,
    monitor: Rc<ConnectionMonitor>,
    /// `None` unless the connection uses HTTP/2.
    metering: Option<Box<Metering>>,
    linger: LingeringClose,
}

/// What observes the frames of an HTTP/2 connection.
#[derive(Debug)]
struct Metering {
    meter: FrameMeter,
    windows: Rc<ReceiveWindows>,
}

impl Metering {
    fn read(&mut self, bytes: &[u8], second: u32) -> Result<(), Flood> {
        let had_settings_ack = self.meter.has_settings_ack();
        self.windows.record_small_frames(self.meter.read(bytes, second)?);
        if !had_settings_ack && self.meter.has_settings_ack() {
            self.windows.record_acknowledgement();
        }
        Ok(())
    }

    /// Records that the first `bytes` of `pieces` were written.
    fn write(&mut self, pieces: &[IoSlice<'_>], mut bytes: usize) {
        for piece in pieces {
            let written = bytes.min(piece.len());
            self.meter.write(&piece[..written]);
            bytes -= written;
        }
    }
}

impl ClientStream {
    /// Creates a stream from which `opening` has already been read.
    pub(super) fn new(opening: Opening, stream: WriteTimeoutStream, monitor: Rc<ConnectionMonitor>) -> Self {
        Self {
            opening,
            is_half_closed: false,
            stream: ProbedStream::new(stream),
            monitor,
            metering: None,
            linger: LingeringClose::default(),
        }
    }

    /// Meters HTTP/2 frames, and reports small ones and the first round trip to `windows`.
    pub(super) fn metered(self, frames: FrameLimits, windows: &Rc<ReceiveWindows>) -> Self {
        let metering = Metering { meter: FrameMeter::new(frames), windows: Rc::clone(windows) };
        Self { metering: Some(Box::new(metering)), ..self }
    }

    /// Returns whether bytes were taken from the stream that have not been read from this.
    pub(super) fn has_read_ahead(&self) -> bool {
        !self.opening.0.is_empty()
    }

    pub(super) fn into_inner(self) -> Stream {
        self.stream.into_inner()
    }

    fn poll_informational(
        &mut self,
        cx: &mut Context<'_>,
        poll: fn(&InformationalQueue, Pin<&mut ProbedStream>, &mut Context<'_>) -> Poll<io::Result<()>>,
    ) -> Poll<io::Result<()>> {
        poll(self.monitor.informational(), Pin::new(&mut self.stream), cx)
    }

    fn poll_bytes(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Opening(bytes) = &mut self.opening;
        if bytes.is_empty() {
            return Pin::new(&mut self.stream).poll_read(cx, buffer);
        }
        let again = bytes.len().min(buffer.remaining());
        buffer.put_slice(&bytes[..again]);
        bytes.advance(again);
        if bytes.is_empty() {
            // An idle connection keeps no buffer.
            self.opening = Opening::default();
        }
        Poll::Ready(Ok(()))
    }

    /// Records that the first `bytes` of `pieces` were written.
    #[inline]
    fn record_write(&mut self, pieces: &[IoSlice<'_>], bytes: usize) {
        self.monitor.has_written(bytes);
        if let Some(metering) = &mut self.metering {
            metering.write(pieces, bytes);
        }
    }

    /// Detects a client that disconnects while it waits for a response. Nothing else is read meanwhile,
    /// because a half-closed client still gets its response. Probes a half-closed client after
    /// `probe_delay`.
    fn detect_disconnect(&mut self, probe_delay: Duration, cx: &mut Context<'_>) -> io::Result<()> {
        if self.is_half_closed(cx)? { self.stream.probe(probe_delay, cx) } else { Ok(()) }
    }

    /// Ready when there has been nothing to write for `limit`.
    pub(super) fn poll_pause(&mut self, limit: Duration, cx: &mut Context<'_>) -> Poll<()> {
        self.stream.poll_pause(limit, cx)
    }

    /// Reads ahead, unless bytes are waiting, to find the end of what the client sends.
    pub(super) fn is_half_closed(&mut self, cx: &mut Context<'_>) -> io::Result<bool> {
        if !self.is_half_closed && !self.has_read_ahead() {
            self.is_half_closed = self.opening.poll_fill(&mut self.stream, cx)? == Poll::Ready(0);
        }
        Ok(self.is_half_closed)
    }
}

impl AsyncRead for ClientStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(metering) = &self.metering {
            ready!(metering.windows.poll_buffer_space(cx));
        }
        let before = buffer.filled().len();
        ready!(self.poll_bytes(cx, buffer))?;
        let read = &buffer.filled()[before..];
        if read.is_empty() {
            return Poll::Ready(Ok(()));
        }
        let Self { monitor, metering, .. } = &mut *self;
        monitor.has_read(read);
        if let Some(metering) = metering {
            let metered = metering.read(read, monitor.second());
            metered.inspect_err(|flood| monitor.record_flood(*flood)).map_err(io::Error::other)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_informational(cx, InformationalQueue::poll_finish_partial))?;
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, bytes));
        self.record_write(&[IoSlice::new(bytes)], *written.as_ref().unwrap_or(&0));
        Poll::Ready(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_informational(cx, InformationalQueue::poll_finish_partial))?;
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, pieces));
        self.record_write(pieces, *written.as_ref().unwrap_or(&0));
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_informational(cx, InformationalQueue::poll_write_queued))?;
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        // An HTTP/1 connection is flushed whenever it is polled while it waits for the response.
        Poll::Ready(match self.monitor.probe_delay() {
            Some(probe_delay) => self.detect_disconnect(probe_delay, cx),
            None => Ok(()),
        })
    }

    /// After GOAWAY, keeps reading until the client closes, so that it receives the frame. It may have
    /// opened streams in the meantime, and nothing else reads from the connection after the library has
    /// finished.
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, monitor, linger, .. } = &mut *self;
        if !linger.has_started() {
            ready!(Pin::new(&mut *stream).poll_shutdown(cx))?;
        }
        if monitor.has_sent_goaway() { linger.poll(stream, cx).map(Ok) } else { Poll::Ready(Ok(())) }
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_link::testing::run;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Returns the detected protocol of a stream that begins with these pieces, and all bytes that can
    /// be read from it.
    async fn detect_version(pieces: &[&[u8]]) -> (Version, Vec<u8>) {
        let (mut client, server) = tokio::io::duplex(64);
        let mut server: Stream = Box::new(server);
        let sending = async {
            for piece in pieces {
                client.write_all(piece).await.unwrap();
                tokio::task::yield_now().await;
            }
            drop(client);
        };
        let (detected, ()) = tokio::join!(sniff(&mut server), sending);
        let (version, opening) = detected.unwrap();
        let mut all = opening.0.to_vec();
        server.read_to_end(&mut all).await.unwrap();
        (version, all)
    }

    #[test]
    fn http2_preface_is_detected_in_pieces() {
        run(async {
            for at in 1..PREFACE.len() {
                let (first, second) = PREFACE.split_at(at);
                assert_eq!(
                    detect_version(&[first, second, b"x"]).await,
                    (Version::Http2, [PREFACE, &b"x"[..]].concat())
                );
            }
        });
    }

    #[test]
    fn http1_request_is_detected_and_read_from_its_first_byte() {
        run(async {
            let almost = [&PREFACE[..23], b"x"].concat();
            for bytes in [
                &b""[..],
                b"G",
                b"P",
                b"PR",
                b"POST / HTTP/1.1\r\n\r\n and a long body",
                b"PRI * HTTP/1",
                b"OPTIONS * HTTP/1.1\r\n",
                b"\r\n\r\nGET http://a/ HTTP/1.1",
                b"CONNECT a.example:443 HTTP/1.1",
                b"GET  / HTTP/1.1",
                b"GET a.example HTTP/1.1",
                b"GET a-long-name.example HTTP/1.1",
                b"GET /",
                &almost,
            ] {
                let detected = detect_version(&[bytes]).await;
                assert_eq!(detected, (Version::Http1, bytes.to_vec()), "{}", bytes.escape_ascii());
            }
        });
    }

    #[test]
    fn non_http_connection_gets_no_response() {
        run(async {
            for bytes in [
                &b"\x16\x03\x01\x02\0\x01\0"[..],
                b"INVALID CONNECTION PREFACE",
                b"\0",
                b"\xff\xff",
                b"USER a b",
            ] {
                assert_eq!(detect_version(&[bytes]).await.0, Version::Neither, "{}", bytes.escape_ascii());
            }
        });
    }
}
