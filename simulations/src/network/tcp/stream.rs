//! The user's side of a simulated TCP connection.

use std::future::{Future, poll_fn};
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use graticule_node_runtime::world::CloseMode;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::timeout;

use super::end::End;
use super::{Content, EndId, send};
use crate::network::{HostBoot, Network, State, Wire};

/// One endpoint of a connection. Dropping it closes it.
///
/// After a crash of its host, no operation on the stream ever completes.
#[derive(Debug)]
pub(crate) struct MemoryStream {
    pub(super) network: Arc<Network>,
    pub(super) end: EndId,
}

impl MemoryStream {
    /// Opens a connection. Completes when the other host responds, or fails after 127 seconds of
    /// silence.
    pub(crate) async fn connect(network: &Arc<Network>, life: HostBoot, to: SocketAddr) -> io::Result<Self> {
        let end = network.enter(|state| state.tcp.connect(&mut state.wire, life, to))?;
        let stream = Self { network: Arc::clone(network), end };
        let connected = poll_fn(|cx| poll(network, end, |end, _| end.poll_connected(cx)));
        timeout(CONNECT_MAX, connected).await??;
        Ok(stream)
    }

    /// Completes when the connection has failed, even if no task is reading.
    pub(super) fn reset(&self) -> impl Future<Output = ()> + Send + use<> {
        let network = Arc::clone(&self.network);
        let end = self.end;
        poll_fn(move |cx| poll(&network, end, |end, _| end.poll_failed(cx)))
    }

    /// Returns what determines how the connection ends.
    pub(super) fn close_mode(&self) -> Arc<dyn CloseMode> {
        Arc::new(MemoryCloseMode { network: Arc::clone(&self.network), end: self.end })
    }
}

struct MemoryCloseMode {
    network: Arc<Network>,
    end: EndId,
}

impl CloseMode for MemoryCloseMode {
    fn set_reset(&self, resets: bool) {
        self.network.enter(|state| {
            if let Some(end) = state.tcp.ends.get_mut(&self.end) {
                end.resets_on_close = resets;
            }
        });
    }
}

/// Polls an endpoint, which no longer exists after a crash of its host.
fn poll<T>(network: &Network, id: EndId, act: impl FnOnce(&mut End, &mut Wire) -> Poll<T>) -> Poll<T> {
    network.enter(|State { wire, tcp, .. }| tcp.ends.get_mut(&id).map_or(Poll::Pending, |end| act(end, wire)))
}

impl Drop for MemoryStream {
    fn drop(&mut self) {
        self.network.enter(|state| state.tcp.close(&mut state.wire, self.end));
    }
}

impl AsyncRead for MemoryStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.network.enter(|State { wire, tcp, .. }| {
            let Some(end) = tcp.ends.get_mut(&self.end) else { return Poll::Pending };
            let bytes = ready!(end.poll_read(cx, buffer))?;
            if let Some(peer) = tcp.ends.get_mut(&self.end.peer()) {
                // Within a region, the latency of window updates does not matter.
                peer.open_window(wire, bytes);
            }
            Poll::Ready(Ok(()))
        })
    }
}

impl AsyncWrite for MemoryStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        poll(&self.network, self.end, |end, wire| {
            let data = ready!(end.poll_write(cx, slices))?;
            let written = data.len();
            send(wire, end.latency, self.end.peer(), Content::Data(data));
            Poll::Ready(Ok(written))
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll(&self.network, self.end, |end, wire| {
            if end.shut_down() {
                send(wire, end.latency, self.end.peer(), Content::Fin);
            }
            Poll::Ready(Ok(()))
        })
    }
}

/// Time limit of a connection attempt; as on Linux.
const CONNECT_MAX: Duration = Duration::from_secs(127);
