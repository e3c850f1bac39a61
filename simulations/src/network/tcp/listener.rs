//! Simulated TCP listeners and their backlogs.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use graticule_node_runtime::world::{IncomingConnection, Listener};

use super::{Content, EndId, MemoryStream, send};
use crate::network::{HostBoot, Network, State, Wire, host_is_down, register, seen_by};

/// A listener. Dropping it closes it and resets the connections in its backlog.
#[derive(Debug)]
pub(crate) struct MemoryListener {
    network: Arc<Network>,
    life: HostBoot,
    local: SocketAddr,
}

/// The connections that a listener has not accepted yet, with their clients' addresses.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    connections: VecDeque<(EndId, SocketAddr)>,
    acceptor: Option<Waker>,
}

impl Backlog {
    /// Adds a connection. Returns false if the backlog is full.
    pub(super) fn push(&mut self, wire: &mut Wire, end: EndId, client: SocketAddr) -> bool {
        let has_space = self.connections.len() < BACKLOG_MAX;
        if has_space {
            self.connections.push_back((end, client));
            wire.wake(&mut self.acceptor);
        }
        has_space
    }
}

impl MemoryListener {
    /// Opens a listener that is valid until the host crashes.
    pub(crate) fn bind(network: &Arc<Network>, life: HostBoot, address: SocketAddr) -> io::Result<Self> {
        let local = network.enter(|State { wire, tcp, .. }| {
            if !wire.hosts.is_alive(life) {
                return Err(host_is_down());
            }
            tcp.listeners.bind(&mut wire.hosts, life.host, address, Backlog::default())
        })?;
        Ok(Self { network: Arc::clone(network), life, local })
    }
}

impl Listener for MemoryListener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<IncomingConnection>> {
        let accepted = self.network.enter(|State { wire, tcp, .. }| {
            let alive = wire.hosts.is_alive(self.life);
            let backlog = tcp.listeners.get(self.life.host, self.local).filter(|_| alive)?;
            let first = backlog.connections.pop_front();
            if first.is_none() {
                register(&mut backlog.acceptor, cx);
            }
            first
        });
        let Some((end, client)) = accepted else { return Poll::Pending };
        let stream = MemoryStream { network: Arc::clone(&self.network), end };
        let peer = SocketAddr::new(seen_by(self.local, client.ip()), client.port());
        let reset = Box::pin(stream.reset());
        let close_mode = stream.close_mode();
        Poll::Ready(Ok(IncomingConnection {
            stream: Box::new(stream),
            peer,
            local: self.local,
            reset,
            close_mode,
        }))
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        Ok(self.local)
    }
}

impl Drop for MemoryListener {
    fn drop(&mut self) {
        self.network.enter(|State { wire, tcp, .. }| {
            if !wire.hosts.is_alive(self.life) {
                return;
            }
            let backlog = tcp.listeners.unbind(self.life.host, self.local).unwrap_or_default();
            for (id, _) in backlog.connections {
                if let Some(end) = tcp.ends.remove(&id) {
                    send(wire, end.latency, id.peer(), Content::Reset);
                }
            }
        });
    }
}

/// Maximum number of connections in a backlog; equal to the backlog that the node requests from the
/// kernel.
const BACKLOG_MAX: usize = 1_024;
