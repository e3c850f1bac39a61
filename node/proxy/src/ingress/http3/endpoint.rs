//! Receives the datagrams of one worker's clients, and decides which new connections are accepted.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io::{self, IoSliceMut};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use graticule_node_atomics::{InFlight, Rejection};
use graticule_node_runtime::task;
use quinn::udp::RecvMeta;
use quinn_proto::{DatagramEvent, Incoming, Transmit};
use tokio::sync::Semaphore;

use super::Http3Listener;
use super::connection::{self, Admission};
use super::session::Shared;
use crate::ingress::quic::{Datagram, Driver, GroupMember, Port, QuicConnection, now};
use crate::ingress::server::Server;
use crate::ingress::{ACCEPT_PAUSE, Handler};

struct Receiver<H> {
    shared: Rc<Shared<H>>,
    port: Rc<Port>,
    member: GroupMember,
    /// By the library's handle, which it uses again after a connection has ended.
    connections: Vec<Weak<QuicConnection>>,
    slots: Arc<Semaphore>,
    open: InFlight,
    /// Has a clone for each handshake whose address may be forged.
    unvalidated: Rc<()>,
}

/// Serves the clients of a listener forever. Their connections take `slots`, and are counted in `open`.
pub(in crate::ingress) async fn serve<H: Handler>(
    listener: Http3Listener,
    server: Rc<Server<H>>,
    slots: Arc<Semaphore>,
    open: InFlight,
) {
    let Http3Listener { socket, endpoint, member, certificates, proxy_protocol_networks } = listener;
    member.all_bound().await;
    let mut receiver = Receiver {
        shared: Rc::new(Shared::new(server, certificates, proxy_protocol_networks)),
        port: Rc::new(Port { socket, endpoint: RefCell::new(endpoint), output: RefCell::default() }),
        member,
        connections: Vec::new(),
        slots,
        open,
        unvalidated: Rc::default(),
    };
    let mut memory = vec![0; BUFFERS * BUFFER_BYTES];
    let mut buffers: Vec<_> = memory.chunks_mut(BUFFER_BYTES).map(IoSliceMut::new).collect();
    let mut meta = [RecvMeta::default(); BUFFERS];
    loop {
        let error = poll_fn(|cx| receiver.poll_failure(cx, &mut buffers, &mut meta)).await;
        tracing::warn!(%error, "cannot receive the datagrams of clients; retrying");
        tokio::time::sleep(ACCEPT_PAUSE).await;
    }
}

impl<H: Handler> Receiver<H> {
    /// Handles the datagrams that have arrived. Ready only if the socket fails.
    fn poll_failure(
        &mut self,
        cx: &mut Context<'_>,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> Poll<io::Error> {
        let now = now();
        for taken in 1..=HANDED_OVER_PER_POLL_MAX {
            let Poll::Ready(Some(datagram)) = self.member.poll_handed_over(cx) else { break };
            self.handle(datagram, now);
            if taken == HANDED_OVER_PER_POLL_MAX {
                cx.waker().wake_by_ref();
            }
        }
        for _ in 0..BATCHES_PER_POLL_MAX {
            let filled = match std::task::ready!(self.port.socket.poll_recv(cx, buffers, meta)) {
                Ok(filled) => filled,
                Err(error) => return Poll::Ready(error),
            };
            for (meta, buffer) in meta.iter().zip(&*buffers).take(filled) {
                for datagram in Datagram::split(meta, buffer) {
                    if let Some(datagram) = self.member.keep(datagram) {
                        self.handle(datagram, now);
                    }
                }
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    fn handle(&mut self, datagram: Datagram, now: Instant) {
        let Datagram { source, destination, ecn, bytes } = datagram;
        let mut output = Vec::new();
        let event = self.port.endpoint.borrow_mut().handle(now, source, destination, ecn, bytes, &mut output);
        let response = match event {
            Some(DatagramEvent::ConnectionEvent(handle, event)) => {
                if let Some(quic) = self.connections.get(handle.0).and_then(Weak::upgrade) {
                    quic.deliver(event);
                }
                None
            }
            Some(DatagramEvent::NewConnection(incoming)) => self.admit(incoming, now, &mut output),
            Some(DatagramEvent::Response(response)) => Some(response),
            None => None,
        };
        if let Some(response) = response {
            // If the response is lost, the client repeats its datagram.
            let _ = self.port.send(&response, &output);
        }
    }

    /// Accepts a connection, or returns the response that turns it away.
    #[inline(never)]
    fn admit(&mut self, incoming: Incoming, now: Instant, output: &mut Vec<u8>) -> Option<Transmit> {
        let server = &self.shared.server;
        let mut endpoint = self.port.endpoint.borrow_mut();
        let client = incoming.remote_address().ip().to_canonical();
        if self.shared.is_load_balancer(client) {
            server.handler.rejected(Rejection::ProxyMissing);
            return Some(endpoint.refuse(incoming, output));
        }
        let is_validated = incoming.remote_address_validated();
        let unvalidated = Rc::strong_count(&self.unvalidated) - 1;
        let is_loaded = unvalidated >= UNVALIDATED_HANDSHAKES_MAX.min(self.slots.available_permits());
        let slot = Arc::clone(&self.slots).try_acquire_owned();
        let (Ok(slot), false) = (slot, server.shutdown.has_started()) else {
            return Some(endpoint.refuse(incoming, output));
        };
        if is_loaded && !is_validated {
            return match endpoint.retry(incoming, output) {
                Ok(retry) => Some(retry),
                Err(error) => Some(endpoint.refuse(error.into_incoming(), output)),
            };
        }
        let (handle, state) = match endpoint.accept(incoming, now, output, None) {
            Ok(accepted) => accepted,
            Err(error) => {
                // Without a response, it was no ClientHello.
                let response = error.response?;
                connection::report_failed_handshake(&self.shared, client, &error.cause);
                return Some(response);
            }
        };
        drop(endpoint);
        let driver = Driver::new(&self.port, handle, state);
        if self.connections.len() <= handle.0 {
            self.connections.resize_with(handle.0 + 1, Weak::new);
        }
        self.connections[handle.0] = Rc::downgrade(&driver.quic);
        let admission = Admission {
            slot,
            open: self.open.try_enter(u32::MAX),
            unvalidated: (!is_validated).then(|| Rc::clone(&self.unvalidated)),
        };
        let serving = connection::serve(Rc::clone(&self.shared), driver, admission);
        task::spawn_detached("client connection", Box::pin(serving));
        None
    }
}

/// The number of open handshakes from which further clients must prove their addresses first, by Retry.
const UNVALIDATED_HANDSHAKES_MAX: usize = 64;
/// The datagrams of one system call, and the size of each if the kernel has joined several.
const BUFFERS: usize = 8;
const BUFFER_BYTES: usize = 64 * 1024;
/// The system calls after which connections process what has arrived.
const BATCHES_PER_POLL_MAX: usize = 3;
const HANDED_OVER_PER_POLL_MAX: usize = 64;
