//! Accepts client connections, and reads HTTP/1, HTTP/2 and HTTP/3 requests within limits.

use std::cell::Cell;
use std::future::{Future, poll_fn};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use graticule_node_atomics::{InFlight, Rejection};
use graticule_node_base::Reason;
use graticule_node_http::frame_meter::Flood;
use graticule_node_policy::policy::AuthorityNames;
use graticule_node_runtime::task;
use graticule_node_runtime::world::{IncomingConnection, Listener};
use graticule_node_state::Phase;
use graticule_node_tls::certificates::ServerConfigs;
use http::Version;
use ipnet::IpNet;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::message::{ClientRequest, Response};
use crate::response_body::ResponseBody;
use crate::shutdown_notice::ShutdownSignal;

mod client_certificate;
mod client_io;
mod connection;
mod connection_monitor;
mod departure;
mod handshake;
mod http1;
mod http2;
mod http3;
mod informational;
mod limits;
mod lingering_close;
mod passthrough;
mod pending_response;
mod probe;
mod proxy_header;
mod quic;
mod remainder;
mod reset_watch;
mod responder;
mod server;
mod stage;
mod stream;
mod upgraded_connection;
mod upload;

pub use client_certificate::ClientCertificate;
pub use http3::{Http3Config, Http3Listener};
pub use informational::InformationalWriter;
pub use limits::IngressLimits;
pub use passthrough::{ConnectionHandler, ConnectionSlot, Intake, OpaqueConnection, Transport};
pub use quic::GroupMember;
use server::Server;
pub use upload::Upload;

/// Handles requests: the interface between the ingress and the rest of the node.
pub trait Handler: ConnectionHandler {
    /// Handles one request. The future is dropped if the client disconnects.
    fn handle(
        self: Rc<Self>,
        request: Box<ClientRequest<Upload>>,
        client: &Client,
    ) -> impl Future<Output = Response<ResponseBody>> + use<Self>;

    /// Called for a request that was refused before [`handle`](Self::handle), because its head was
    /// invalid or exceeded a limit.
    fn refused(&self, client: &Client, version: Version, reason: Reason);

    /// Called for a client that was disconnected because it sent too many frames of a kind.
    fn flooded(&self, flood: Flood);

    /// Called for a connection that was closed before its first request.
    fn rejected(&self, rejection: Rejection);

    /// Returns whether the node is ready, if this is the path of its readiness check.
    fn readiness(&self, _path: &str, _query: Option<&str>) -> Option<bool> {
        None
    }

    /// Returns whether requests need the spelling of their header names.
    fn wants_spellings(&self) -> bool {
        false
    }

    /// Returns the authorities to name to a client that requests this server name, or none, if it is asked for a
    /// certificate.
    fn client_authorities(
        &self,
        _listener: Option<ListenerIndex>,
        _server_name: Option<&str>,
    ) -> Option<AuthorityNames> {
        None
    }
}

/// The client of a connection.
#[derive(Debug, Clone)]
pub struct Client {
    /// The address of the peer, or the one in its PROXY header.
    pub address: IpAddr,
    pub listener: Option<ListenerIndex>,
    /// The result of the TLS handshake, if the connection uses TLS.
    pub secured: Option<Rc<TlsInfo>>,
    /// Sends informational responses, if the connection supports them.
    pub informational: Option<InformationalWriter>,
}

/// The result of a client's TLS handshake.
#[derive(Debug)]
pub struct TlsInfo {
    /// The host name that the client requested (SNI), in lower case and without a trailing dot.
    pub server_name: Option<String>,
    /// The client's certificate, if it has presented one.
    pub certificate: Option<Box<ClientCertificate>>,
    /// Whether the client is connected to another node, which has forwarded the connection.
    pub is_forwarded: bool,
    /// Whether the PROXY header says that the load balancer has ended the client's TLS.
    pub is_reencrypted: bool,
    /// Whether this node has [preferred HTTP/1.1](ConnectionHandler::prefers_http1).
    pub prefers_http1: bool,
    /// Whether this node may no longer decrypt the connection, and is about to close it.
    pub is_misplaced: Cell<bool>,
}

/// A listener for clients, and the protocols that its connections begin with.
#[derive(Debug)]
pub struct ListenerConfig {
    pub listener: Box<dyn Listener>,
    /// The networks of load balancers, whose connections begin with a PROXY header.
    pub proxy_protocol_networks: Arc<[IpNet]>,
    pub protocol: ListenerProtocol,
    pub index: Option<ListenerIndex>,
}

/// The position of a named listener in the node's settings. Unlike the name, it does not enlarge an idle connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenerIndex(pub u8);

/// What the clients of a listener send.
#[derive(Debug, Clone)]
pub enum ListenerProtocol {
    Http,
    Tls(Arc<ServerConfigs>),
    /// Anything: the port selects the tenant.
    Tcp,
}

/// Accepts and serves connections until `phase` leaves `Serving`. Open connections are served to their
/// ends; those over TCP even if this future is dropped. `open` counts them, and the listeners as one more while they
/// accept.
pub async fn run<H: Handler>(
    listeners: Vec<ListenerConfig>,
    http3: Option<Http3Listener>,
    limits: IngressLimits,
    handler: Rc<H>,
    open: InFlight,
    mut phase: watch::Receiver<Phase>,
) {
    let listening = open.try_enter(u32::MAX);
    let slots = Arc::new(Semaphore::new(limits.client.connections_max as usize));
    let shutdown = ShutdownSignal::default();
    let server = Rc::new(Server::new(limits, handler, shutdown.clone()));
    let _http3 = http3.map(|listener| {
        task::spawn(
            "QUIC listener",
            http3::serve(listener, Rc::clone(&server), Arc::clone(&slots), open.clone()),
        )
    });
    let acceptor = Rc::new(Acceptor { listeners, turn: Cell::new(0), slots, server, open, shutdown });
    acceptor.server.handler.listening(Rc::<Acceptor<H>>::downgrade(&acceptor));
    tokio::select! {
        biased;
        // An error means that the node has been dropped.
        _ = phase.wait_for(|phase| *phase != Phase::Serving) => {}
        () = acceptor.accept() => {}
    }
    acceptor.shutdown.begin();
    acceptor.accept_queued().await;
    drop((acceptor, listening));
    // A task that completes is treated as a failure.
    std::future::pending::<()>().await;
}

/// A connection that was just accepted.
struct Accepted {
    arrival: IncomingConnection,
    origin: Origin,
    protocol: ListenerProtocol,
    listener: Option<ListenerIndex>,
}

enum Origin {
    Client,
    /// The connection begins with a PROXY header.
    LoadBalancer,
    /// Another node has forwarded it. The signal begins when that node drains.
    Tunnel(ShutdownSignal),
}

/// Accepts connections from all listeners of a worker.
struct Acceptor<H> {
    listeners: Vec<ListenerConfig>,
    /// The number of polls so far. Each begins with the next listener, for fairness.
    turn: Cell<usize>,
    slots: Arc<Semaphore>,
    server: Rc<Server<H>>,
    open: InFlight,
    shutdown: ShutdownSignal,
}

impl<H: Handler> Acceptor<H> {
    /// Accepts connections forever.
    async fn accept(&self) {
        // The semaphore lives as long as this loop and is never closed.
        while let Ok(slot) = Arc::clone(&self.slots).acquire_owned().await {
            match poll_fn(|cx| self.poll_accept(cx)).await {
                Ok(accepted) => self.serve(accepted, slot),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection; retrying");
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    /// Accepts the connections in the kernel's queue, because closing the listener would reset them.
    async fn accept_queued(&self) {
        for _ in 0..QUEUE_LOOKS {
            // Further connections are detected only when the runtime polls the kernel.
            tokio::time::sleep(QUEUE_LOOK_INTERVAL).await;
            while let Ok(slot) = Arc::clone(&self.slots).acquire_owned().await {
                let accepted = poll_fn(|cx| Poll::Ready(self.poll_accept(cx))).await;
                let Poll::Ready(Ok(accepted)) = accepted else { break };
                self.serve(accepted, slot);
            }
        }
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
        self.turn.set(self.turn.get().wrapping_add(1));
        let first = self.turn.get() % self.listeners.len().max(1);
        let (after, before) = self.listeners.split_at(first);
        for ListenerConfig { listener, proxy_protocol_networks, protocol, index } in
            before.iter().chain(after)
        {
            if let Poll::Ready(accepted) = listener.poll_accept(cx) {
                let is_load_balancer = |peer: SocketAddr| {
                    let address = peer.ip().to_canonical();
                    proxy_protocol_networks.iter().any(|network| network.contains(&address))
                };
                return Poll::Ready(accepted.map(|arrival| {
                    let origin =
                        if is_load_balancer(arrival.peer) { Origin::LoadBalancer } else { Origin::Client };
                    Accepted { arrival, origin, protocol: protocol.clone(), listener: *index }
                }));
            }
        }
        Poll::Pending
    }

    fn serve(&self, accepted: Accepted, slot: OwnedSemaphorePermit) {
        let counted = self.open.try_enter(u32::MAX);
        let mut serving = Rc::clone(&self.server).serve(accepted);
        task::spawn_detached("client connection", async move {
            // By reference, so that the task does not hold it twice.
            (&mut serving).await;
            drop((slot, counted));
        });
    }
}

impl<H: Handler> Intake for Acceptor<H> {
    fn reserve(&self) -> Option<ConnectionSlot> {
        let permit = Arc::clone(&self.slots).try_acquire_owned().ok()?;
        Some(ConnectionSlot { _permit: permit, _open: self.open.try_enter(u32::MAX) })
    }

    fn terminate(
        self: Rc<Self>,
        listener: Option<ListenerIndex>,
        arrival: IncomingConnection,
        closing: ShutdownSignal,
    ) {
        let mut protocols =
            self.listeners.iter().filter(|config| config.index == listener).map(|config| &config.protocol);
        if let Some(protocol) = protocols.find(|protocol| matches!(protocol, ListenerProtocol::Tls(_))) {
            let accepted =
                Accepted { arrival, origin: Origin::Tunnel(closing), protocol: protocol.clone(), listener };
            task::spawn_detached("forwarded connection", Rc::clone(&self.server).serve(accepted));
        }
    }
}

/// How often a node that shuts down checks for connections that wait to be accepted.
const QUEUE_LOOKS: usize = 3;
const QUEUE_LOOK_INTERVAL: Duration = Duration::from_millis(5);
/// The pause after a failed accept, which is mostly caused by a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// A handshake waits at most 3 s for the key of a tenant that moves, or for missing documents.
pub(crate) const KEY_CHECKS_MAX: usize = 60;
pub(crate) const KEY_CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests;
