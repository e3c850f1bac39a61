//! One endpoint of a simulated TCP connection: its state, send window and received data.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::ReadBuf;

use super::Content;
use crate::network::{HostId, Wire, register};

/// One endpoint of a connection, until its stream is dropped or its host crashes.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent property of a socket")]
pub(super) struct End {
    pub(super) local: HostAddress,
    pub(super) remote: HostAddress,
    /// The latency in both directions.
    pub(super) latency: Duration,
    pub(super) connected: bool,
    /// Whether closing resets the connection even if everything was read.
    pub(super) resets_on_close: bool,
    /// The reason why the connection has failed.
    error: Option<io::ErrorKind>,
    /// Data that has not been read yet.
    pub(super) received: BytesMut,
    received_fin: bool,
    sent_fin: bool,
    /// How many more bytes may be sent before the peer reads some.
    window_bytes: usize,
    reader: Option<Waker>,
    writer: Option<Waker>,
    /// Waker of the task that waits for the connection to fail.
    watcher: Option<Waker>,
}

/// A socket address and its host, because all hosts have the same loopback addresses.
#[derive(Debug, Clone, Copy)]
pub(super) struct HostAddress {
    pub(super) host: HostId,
    pub(super) address: SocketAddr,
}

impl End {
    /// Creates an endpoint that is not connected yet.
    pub(super) fn new(
        local: HostAddress,
        remote: HostAddress,
        latency: Duration,
        window_bytes: usize,
    ) -> Self {
        Self {
            local,
            remote,
            latency,
            connected: false,
            resets_on_close: false,
            error: None,
            received: BytesMut::new(),
            received_fin: false,
            sent_fin: false,
            window_bytes,
            reader: None,
            writer: None,
            watcher: None,
        }
    }

    /// Processes the content of a segment.
    pub(super) fn receive(&mut self, wire: &mut Wire, content: Content) {
        match content {
            Content::Syn | Content::SynAck => self.connected = true,
            Content::Data(bytes) => self.received.extend_from_slice(&bytes),
            Content::Fin => self.received_fin = true,
            Content::Reset => {
                let refused = !self.connected;
                let kind =
                    if refused { io::ErrorKind::ConnectionRefused } else { io::ErrorKind::ConnectionReset };
                self.error = Some(kind);
                wire.wake(&mut self.writer);
                wire.wake(&mut self.watcher);
            }
        }
        wire.wake(&mut self.reader);
    }

    /// Lets the endpoint send more, because the peer has read this many bytes.
    pub(super) fn open_window(&mut self, wire: &mut Wire, bytes: usize) {
        self.window_bytes += bytes;
        wire.wake(&mut self.writer);
    }

    /// Completes when the client is connected, or with an error when the attempt has failed.
    pub(super) fn poll_connected(&mut self, cx: &Context<'_>) -> Poll<io::Result<()>> {
        self.check()?;
        if self.connected {
            return Poll::Ready(Ok(()));
        }
        register(&mut self.reader, cx);
        Poll::Pending
    }

    /// Completes when the connection has failed.
    pub(super) fn poll_failed(&mut self, cx: &Context<'_>) -> Poll<()> {
        if self.error.is_some() {
            return Poll::Ready(());
        }
        register(&mut self.watcher, cx);
        Poll::Pending
    }

    /// Reads received data and returns its length; zero bytes mean the end of the stream.
    pub(super) fn poll_read(
        &mut self,
        cx: &Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        self.check()?;
        if self.received.is_empty() && !self.received_fin {
            register(&mut self.reader, cx);
            return Poll::Pending;
        }
        let bytes = self.received.len().min(buffer.remaining());
        buffer.put_slice(&self.received.split_to(bytes));
        Poll::Ready(Ok(bytes))
    }

    /// Returns the data to send: as much as the window permits.
    pub(super) fn poll_write(&mut self, cx: &Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<Bytes>> {
        self.check()?;
        if self.sent_fin {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if self.window_bytes == 0 {
            register(&mut self.writer, cx);
            return Poll::Pending;
        }
        let mut bytes = Vec::new();
        for slice in slices {
            let taken = slice.len().min(self.window_bytes);
            bytes.extend_from_slice(&slice[..taken]);
            self.window_bytes -= taken;
        }
        Poll::Ready(Ok(bytes.into()))
    }

    /// Closes the sending direction. Returns whether it was open.
    pub(super) fn shut_down(&mut self) -> bool {
        !std::mem::replace(&mut self.sent_fin, true)
    }

    fn check(&self) -> io::Result<()> {
        self.error.map_or(Ok(()), |kind| Err(kind.into()))
    }
}
