//! Simulated TCP listeners and their backlogs.

use std::collections::{BTreeMap, VecDeque};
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
    /// Its number in the group at its address.
    number: usize,
}

/// The listeners at one address, which get connections in turn. There are several only if all share it, as with
/// `SO_REUSEPORT`.
#[derive(Debug)]
pub(super) struct ListenerGroup {
    is_shared: bool,
    backlogs: BTreeMap<usize, Backlog>,
    turn: usize,
}

/// The connections that a listener has not accepted yet, with their clients' addresses.
#[derive(Debug, Default)]
struct Backlog {
    connections: VecDeque<(EndId, SocketAddr)>,
    acceptor: Option<Waker>,
}

impl ListenerGroup {
    /// Adds a connection. Returns false if the backlog is full.
    pub(super) fn push(&mut self, wire: &mut Wire, end: EndId, client: SocketAddr) -> bool {
        self.turn = (self.turn + 1) % self.backlogs.len();
        let Some(backlog) = self.backlogs.values_mut().nth(self.turn) else { return false };
        let has_space = backlog.connections.len() < BACKLOG_MAX;
        if has_space {
            backlog.connections.push_back((end, client));
            wire.wake(&mut backlog.acceptor);
        }
        has_space
    }
}

impl MemoryListener {
    /// Opens a listener that is valid until the host crashes.
    pub(crate) fn bind(
        network: &Arc<Network>,
        life: HostBoot,
        address: SocketAddr,
        is_shared: bool,
    ) -> io::Result<Self> {
        let (local, number) = network.enter(|State { wire, tcp, .. }| {
            if !wire.hosts.is_alive(life) {
                return Err(host_is_down());
            }
            if let Some(group) = tcp.listeners.get(life.host, address)
                && group.is_shared
                && is_shared
            {
                let number = group.backlogs.last_key_value().map_or(0, |(last, _)| last + 1);
                group.backlogs.insert(number, Backlog::default());
                return Ok((address, number));
            }
            let group = ListenerGroup { is_shared, backlogs: [(0, Backlog::default())].into(), turn: 0 };
            Ok((tcp.listeners.bind(&mut wire.hosts, life.host, address, group)?, 0))
        })?;
        Ok(Self { network: Arc::clone(network), life, local, number })
    }
}

impl Listener for MemoryListener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<IncomingConnection>> {
        let accepted = self.network.enter(|State { wire, tcp, .. }| {
            let alive = wire.hosts.is_alive(self.life);
            let group = tcp.listeners.get(self.life.host, self.local).filter(|_| alive)?;
            let backlog = group.backlogs.get_mut(&self.number)?;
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
            let Some(group) = tcp.listeners.get(self.life.host, self.local) else { return };
            let backlog = group.backlogs.remove(&self.number).unwrap_or_default();
            if group.backlogs.is_empty() {
                tcp.listeners.unbind(self.life.host, self.local);
            }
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
