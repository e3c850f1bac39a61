//! A connection in memory, by which the ingress serves a forwarded connection like one that it has accepted.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use graticule_node_http::proxy_protocol::ConnectionAddresses;
use graticule_node_runtime::world::{CloseMode, IncomingConnection};
use tokio::sync::oneshot;

use super::Side;
use super::socket::Socket;

/// The client's end of the connection. Dropping it resets the other end.
pub(crate) struct Pipe {
    socket: Socket,
    resets: Arc<ResetFlag>,
    /// Each end notices by this channel that the other one is dropped.
    alive: RefCell<oneshot::Sender<()>>,
}

#[derive(Default)]
struct ResetFlag(AtomicBool);

impl Pipe {
    pub(crate) fn open(addresses: ConnectionAddresses) -> (Self, IncomingConnection) {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES_MAX);
        let (alive, dropped) = oneshot::channel();
        let resets = Arc::<ResetFlag>::default();
        let connection = IncomingConnection {
            stream: Box::new(far),
            peer: addresses.source,
            local: addresses.destination,
            reset: Box::pin(async { drop(dropped.await) }),
            close_mode: Arc::<ResetFlag>::clone(&resets),
        };
        (Self { socket: Socket::new(Box::new(near), None), resets, alive: RefCell::new(alive) }, connection)
    }
}

impl Side for Pipe {
    async fn read(&self) -> io::Result<Option<Bytes>> {
        match self.socket.read().await? {
            None if self.resets.0.load(Ordering::Relaxed) => Err(io::ErrorKind::ConnectionReset.into()),
            read => Ok(read),
        }
    }

    async fn write(&self, bytes: Bytes) -> io::Result<()> {
        self.socket.write(bytes).await
    }

    async fn finish(&self) -> io::Result<()> {
        self.socket.finish().await
    }

    async fn closed(&self) {
        poll_fn(|cx| self.alive.borrow_mut().poll_closed(cx)).await;
    }
}

impl CloseMode for ResetFlag {
    fn set_reset(&self, resets: bool) {
        self.0.store(resets, Ordering::Relaxed);
    }
}

/// In each direction.
const BUFFER_BYTES_MAX: usize = 64 * 1024;
