//! The interface between the ingress and the rest of the node for connections that are not read where they arrive.

use std::net::IpAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;

use bytes::Bytes;
use graticule_node_atomics::{InFlightGuard, Moment};
use graticule_node_http::proxy_protocol::ConnectionAddresses;
use graticule_node_runtime::world::{CloseMode, IncomingConnection, Stream};
use tokio::sync::OwnedSemaphorePermit;

use super::ListenerIndex;
use crate::shutdown_notice::ShutdownSignal;

/// Decides about whole connections. By default, every TLS connection is decrypted here, and no other one is served.
pub trait ConnectionHandler: 'static {
    /// Returns whether this node may decrypt a connection.
    fn terminates(&self, _listener: Option<ListenerIndex>, _server_name: &str, _client: IpAddr) -> bool {
        true
    }

    /// Returns whether it also takes a new connection itself, and does not leave it to a node that has the key.
    fn shakes_hands(&self, listener: Option<ListenerIndex>, server_name: &str, client: IpAddr) -> bool {
        self.terminates(listener, server_name, client)
    }

    /// Returns whether a new connection should wait for a key or a document that is on its way to this node.
    fn delays_handshake(
        &self,
        _listener: Option<ListenerIndex>,
        _server_name: &str,
        _client: IpAddr,
    ) -> bool {
        false
    }

    /// Completes when it may no longer decrypt a connection.
    fn stops_terminating(
        &self,
        _listener: Option<ListenerIndex>,
        _server_name: &str,
        _client: IpAddr,
    ) -> impl Future<Output = ()> {
        std::future::pending()
    }

    /// Returns whether this node accepts a QUIC connection. The server name is empty if the client has sent none.
    fn serves_http3(&self, _server_name: &str, _client: IpAddr) -> bool {
        true
    }

    /// Returns whether a client that offers both HTTP/1.1 and HTTP/2 gets the former, so that it does not reuse its
    /// connection for other hosts.
    fn prefers_http1(&self, _listener: Option<ListenerIndex>, _server_name: &str) -> bool {
        false
    }

    /// Called when a client has completed its TLS handshake with this node.
    fn secured(&self, _transport: Transport) {}

    /// Returns whether a connection should end after the request that has just arrived, so that its client moves to
    /// another node. The connection keeps `cordoned_since` between calls.
    fn sheds_connection(&self, _cordoned_since: &mut Option<Moment>) -> bool {
        false
    }

    /// Serves a connection to its end without reading it.
    fn pass_through(&self, _connection: OpaqueConnection) -> impl Future<Output = ()> {
        std::future::ready(())
    }

    /// Returns the configuration that answers a CA's challenge for a server name, if there is one.
    fn challenge(&self, _server_name: &str) -> Option<Arc<rustls::ServerConfig>> {
        None
    }

    /// Called when the ingress begins to accept clients. `intake` lives until it stops.
    fn listening(&self, _intake: Weak<dyn Intake>) {}
}

/// The protocol that carries a client's connection.
#[derive(Debug, Clone, Copy)]
pub enum Transport {
    Tcp,
    Quic,
}

/// A client's connection that this node does not read.
pub struct OpaqueConnection {
    pub stream: Stream,
    pub close_mode: Arc<dyn CloseMode>,
    pub addresses: ConnectionAddresses,
    /// The port of the listener. A load balancer may have another one.
    pub port: u16,
    pub listener: Option<ListenerIndex>,
    /// `None` at a port of `ingress.tcp`.
    pub server_name: Option<String>,
    /// The bytes that were taken from the stream to find the server name.
    pub hello: Bytes,
    /// Begins when the node shuts down.
    pub shutdown: ShutdownSignal,
}

/// Takes in the connections that other nodes forward.
pub trait Intake {
    /// Counts a connection of the worker. Returns `None` if it has too many.
    fn reserve(&self) -> Option<ConnectionSlot>;

    /// Serves a connection as the HTTPS port of `listener` does, but never forwards it again. `closing` ends it gracefully.
    fn terminate(
        self: Rc<Self>,
        listener: Option<ListenerIndex>,
        connection: IncomingConnection,
        closing: ShutdownSignal,
    );
}

/// Counts a connection for the worker's limit, and for its drain, until this is dropped.
#[derive(Debug)]
pub struct ConnectionSlot {
    pub(super) _permit: OwnedSemaphorePermit,
    pub(super) _open: Option<InFlightGuard>,
}
