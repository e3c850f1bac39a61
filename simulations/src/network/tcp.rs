//! Simulated TCP between clients, nodes and backends of a region.
//!
//! Link faults only affect links between nodes, which communicate over UDP. So a connection loses
//! nothing, and keeps the latency that its link has when it is opened. But hosts crash: data that they
//! do not receive is sent again every second. Therefore a client that connects during a restart
//! succeeds, and a restarted host resets old connections.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;

use crate::network::{Bindings, Event, HostBoot, HostId, Wire, host_is_down};

mod end;
mod listener;
mod stream;

use end::{End, HostAddress};
use listener::ListenerGroup;
pub(crate) use listener::MemoryListener;
pub(crate) use stream::MemoryStream;

/// All connections and listeners of all hosts.
#[derive(Debug)]
pub(crate) struct Tcp {
    ends: BTreeMap<EndId, End>,
    listeners: Bindings<ListenerGroup>,
    opened: u64,
    window_bytes: usize,
}

/// One endpoint of a connection: an even number for the client, and the next one for the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EndId(u64);

impl EndId {
    fn peer(self) -> Self {
        Self(self.0 ^ 1)
    }
}

/// A segment in flight.
#[derive(Debug)]
pub(crate) struct Segment {
    to: EndId,
    content: Content,
}

/// The content of a segment.
#[derive(Debug)]
enum Content {
    /// The client requests a connection.
    Syn,
    /// The server accepts the connection.
    SynAck,
    /// Data of the stream.
    Data(Bytes),
    /// The sender has closed its sending direction.
    Fin,
    /// The connection does not exist, or has been reset.
    Reset,
}

impl Default for Tcp {
    fn default() -> Self {
        Self { ends: BTreeMap::new(), listeners: Bindings::default(), opened: 0, window_bytes: WINDOW_BYTES }
    }
}

impl Tcp {
    /// Sets the window of new connections: how many bytes each side may send before they are read.
    pub(crate) fn set_window(&mut self, bytes: usize) {
        self.window_bytes = bytes.max(1);
    }

    /// Returns the number of connections that are open on at least one side.
    pub(crate) fn len(&self) -> usize {
        let is_first = |id: &&EndId| **id < id.peer() || !self.ends.contains_key(&id.peer());
        self.ends.keys().filter(is_first).count()
    }

    /// Starts to open a connection.
    fn connect(&mut self, wire: &mut Wire, life: HostBoot, to: SocketAddr) -> io::Result<EndId> {
        if !wire.hosts.is_alive(life) {
            return Err(host_is_down());
        }
        let to = SocketAddr::new(to.ip().to_canonical(), to.port());
        let any = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        let host = wire.hosts.destination(life.host, to.ip());
        let host =
            host.filter(|host| wire.nats.is_addressable(life.host, *host)).ok_or_else(|| no_route(to))?;
        let from = wire.hosts.source(life.host, any, to.ip()).ok_or_else(|| no_route(to))?;
        let from = SocketAddr::new(from, wire.hosts.draw_port(life.host));
        let local = HostAddress { host: life.host, address: from };
        let remote = HostAddress { host, address: to };
        let latency = wire.links.link(&wire.hosts, life.host, host).latency;
        let id = EndId(2 * self.opened);
        self.opened += 1;
        self.ends.insert(id, End::new(local, remote, latency, self.window_bytes));
        send(wire, latency, id.peer(), Content::Syn);
        Ok(id)
    }

    /// Delivers a segment.
    pub(crate) fn arrive(&mut self, wire: &mut Wire, Segment { to, content }: Segment) {
        if let Some(end) = self.ends.get_mut(&to) {
            return end.receive(wire, content);
        }
        let Some(sender) = self.ends.get(&to.peer()) else { return };
        let latency = sender.latency;
        let response = match content {
            Content::Fin | Content::Reset => return,
            _ if !wire.hosts.is_up(sender.remote.host) => None,
            Content::Syn => self.accept(wire, to),
            Content::SynAck | Content::Data(_) => Some(Content::Reset),
        };
        match response {
            Some(response) => send(wire, latency, to.peer(), response),
            None => send(wire, RETRANSMISSION_INTERVAL, to, content),
        }
    }

    /// Creates the server's endpoint of a new connection. Returns the response, or `None` if the backlog
    /// is full.
    fn accept(&mut self, wire: &mut Wire, id: EndId) -> Option<Content> {
        let client = self.ends.get(&id.peer())?;
        let Some(listeners) = self.listeners.receiver(client.remote.host, client.remote.address) else {
            return Some(Content::Reset);
        };
        if !listeners.push(wire, id, client.local.address) {
            return None;
        }
        let mut server = End::new(client.remote, client.local, client.latency, self.window_bytes);
        server.connected = true;
        self.ends.insert(id, server);
        Some(Content::SynAck)
    }

    /// Removes the endpoints and listeners of a host without notifying their peers.
    pub(crate) fn crash(&mut self, host: HostId) {
        self.listeners.clear(host);
        self.ends.retain(|_, end| end.local.host != host);
    }

    /// Closes an endpoint that was dropped. Data that was sent still arrives, unless received data was
    /// left unread: then the connection is reset.
    fn close(&mut self, wire: &mut Wire, id: EndId) {
        let Some(end) = self.ends.remove(&id) else { return };
        let is_clean = end.connected && end.received.is_empty() && !end.resets_on_close;
        send(wire, end.latency, id.peer(), if is_clean { Content::Fin } else { Content::Reset });
    }
}

/// Sends a segment that arrives after `delay`.
fn send(wire: &mut Wire, delay: Duration, to: EndId, content: Content) {
    wire.post(wire.now + delay, Event::Segment(Segment { to, content }));
}

fn no_route(to: SocketAddr) -> io::Error {
    io::Error::new(io::ErrorKind::NetworkUnreachable, format!("no reachable host has the address of {to}"))
}

/// The default window: how many bytes may be sent before they are read.
const WINDOW_BYTES: usize = 256 * 1024;
/// Delay before a segment is sent again that a host did not receive, or a listener did not accept.
const RETRANSMISSION_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
