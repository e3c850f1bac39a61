//! The table of control tunnels by peer, dialled by either end.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use graticule_gossip_core::{Announcement, NodeName, View};
use graticule_node_atomics::PeerId;
use graticule_node_mesh::detour::HopKey;
use graticule_node_mesh::mesh::ProbedTunnel;
use graticule_node_tls::identity::PeerIdentity;
use graticule_node_tls::identity::refusal::{self, PeerRefusal};
use quinn::Connection;
use tokio::sync::{Notify, Semaphore};

use super::loss::LossMeter;
use super::probes::PeerProbing;

/// The purpose of a control tunnel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// This node dialled the tunnel and probes the peer, which the tracker knows by this id.
    Target(PeerId),
    /// This node dialled the tunnel to a seed, to discover other nodes.
    Seed,
    /// This node dialled the tunnel for calls to a member that is no target.
    OnDemand,
    /// The peer dialled the tunnel.
    Accepted,
}

/// One control tunnel.
#[derive(Debug)]
pub struct Link {
    pub connection: Connection,
    /// The identity of the peer.
    pub peer: PeerIdentity,
    /// The purpose of the tunnel.
    pub role: Role,
    /// The state of probes on this tunnel.
    pub(super) probed: RefCell<ProbedTunnel>,
    /// The state that it shares with other tunnels to the same peer.
    pub(super) pair: Rc<PeerProbing>,
    /// Limits the number of gossip messages that are sent at the same time.
    pub gossip_slots: Arc<Semaphore>,
    /// The same for notices about the history.
    pub(super) notice_slots: Arc<Semaphore>,
    pub(super) loss: LossMeter,
    /// `None` if the TLS library cannot export it.
    hop_key: Option<HopKey>,
    /// The sequence number of the tunnel in this process, from 1.
    pub number: u64,
}

/// All control tunnels of a node.
#[derive(Debug)]
pub struct Links {
    own: NodeName,
    by_node: RefCell<BTreeMap<NodeName, Vec<Rc<Link>>>>,
    addresses: RefCell<BTreeMap<SocketAddr, NodeName>>,
    numbered: Cell<u64>,
    /// The peers that have answered a ping after a failure, each with a number from the sequence of the links.
    reached: RefCell<BTreeMap<NodeName, u64>>,
    /// Counts the links that were added or removed.
    version: Cell<u64>,
    changed: Notify,
}

/// Removes a link from the table when it is dropped.
#[derive(Debug)]
pub struct LinkGuard<'a> {
    links: &'a Links,
    link: Rc<Link>,
}

impl Links {
    /// Creates an empty table for the node `own`.
    pub fn new(own: NodeName) -> Self {
        Self {
            own,
            by_node: RefCell::default(),
            addresses: RefCell::default(),
            numbered: Cell::default(),
            reached: RefCell::default(),
            version: Cell::default(),
            changed: Notify::new(),
        }
    }

    /// Adds a link, which is removed when the returned guard is dropped. Fails if a node with the same
    /// name is connected from another region, or if the peer has too many links.
    pub fn enter(
        &self,
        connection: Connection,
        peer: PeerIdentity,
        role: Role,
    ) -> Result<LinkGuard<'_>, PeerRefusal> {
        let mut by_node = self.by_node.borrow_mut();
        let links = by_node.entry(peer.node.clone()).or_default();
        if links.iter().any(|link| link.peer.region != peer.region) {
            return Err(refusal::OTHER_REGION);
        }
        if links.len() >= LINKS_PER_NODE_MAX {
            return Err(refusal::TOO_MANY);
        }
        let gossip_slots = Arc::new(Semaphore::new(GOSSIP_IN_FLIGHT_MAX));
        let number = self.numbered.get() + 1;
        self.numbered.set(number);
        let shared = links.first().map(|link| Rc::clone(&link.pair));
        let pair = shared.unwrap_or_else(|| Rc::new(PeerProbing::new(&self.own, &peer.node)));
        let probed = RefCell::new(pair.tunnel(role, number));
        let link = Rc::new(Link {
            hop_key: hop_key(&connection),
            connection,
            peer,
            role,
            probed,
            pair,
            gossip_slots,
            notice_slots: Arc::new(Semaphore::new(NOTICES_IN_FLIGHT_MAX)),
            loss: LossMeter::default(),
            number,
        });
        links.push(Rc::clone(&link));
        self.count_change();
        Ok(LinkGuard { links: self, link })
    }

    /// Returns the sequence number of the newest link.
    pub fn newest(&self) -> u64 {
        self.numbered.get()
    }

    /// Records that `node` answers pings again.
    pub(super) fn reached(&self, node: NodeName) {
        self.numbered.set(self.numbered.get() + 1);
        self.reached.borrow_mut().insert(node, self.numbered.get());
        self.changed.notify_waiters();
    }

    pub(super) fn version(&self) -> u64 {
        self.version.get()
    }

    /// Waits until a link was added or removed since `version`.
    pub(super) async fn changed(&self, version: u64) {
        while self.version.get() == version {
            self.changed.notified().await;
        }
    }

    fn count_change(&self) {
        self.version.set(self.version.get() + 1);
        self.changed.notify_waiters();
    }

    /// Returns the keys for envelopes between this node and `node`, the newest first.
    pub(super) fn hop_keys(&self, node: &NodeName) -> Vec<HopKey> {
        let by_node = self.by_node.borrow();
        by_node.get(node).into_iter().flatten().rev().filter_map(|link| link.hop_key.clone()).collect()
    }

    pub(super) fn has_hop_key(&self, node: &NodeName) -> bool {
        self.by_node.borrow().get(node).into_iter().flatten().any(|link| link.hop_key.is_some())
    }

    /// Waits for a sign that `node` is reachable, a link or a pong, with a sequence number above `than`.
    pub async fn newer(&self, node: &NodeName, than: u64) {
        loop {
            let changed = self.changed.notified();
            let by_node = |by_node: &BTreeMap<_, Vec<Rc<Link>>>| {
                by_node.get(node).is_some_and(|links| links.iter().any(|link| link.number > than))
            };
            if by_node(&self.by_node.borrow())
                || self.reached.borrow().get(node).is_some_and(|number| *number > than)
            {
                return;
            }
            changed.await;
        }
    }

    /// Returns the preferred tunnel to `node`: the newest one that this node dialled, or otherwise any.
    pub fn to(&self, node: &NodeName) -> Option<Rc<Link>> {
        let by_node = self.by_node.borrow();
        let links = by_node.get(node)?;
        links.iter().rev().find(|link| link.role != Role::Accepted).or(links.last()).cloned()
    }

    /// Returns the preferred tunnel to the node with this gossip address.
    pub(crate) fn to_address(&self, address: SocketAddr) -> Option<Rc<Link>> {
        self.to(self.addresses.borrow().get(&address)?)
    }

    /// Records `address` as a gossip address of `node`.
    pub(crate) fn learn_address(&self, address: SocketAddr, node: &NodeName) {
        let mut addresses = self.addresses.borrow_mut();
        if addresses.len() < ADDRESSES_MAX || addresses.contains_key(&address) {
            addresses.insert(address, node.clone());
        }
    }

    /// Records the addresses that nodes announce, and removes those of nodes that are neither in `view`
    /// nor connected.
    pub(crate) fn learn_view(&self, view: &View) {
        let by_node = self.by_node.borrow();
        let known = |node: &NodeName| by_node.contains_key(node) || view.members.contains_key(node);
        self.addresses.borrow_mut().retain(|_, node| known(node));
        self.reached.borrow_mut().retain(|node, _| known(node));
        // The last address of a dead member may belong to another one by now.
        for Announcement { node, mesh, .. } in view.members.values().map(|member| &member.announcement) {
            if self.to_address(mesh.base).is_none() {
                self.learn_address(mesh.base, node);
            }
        }
        for live in view.live() {
            self.learn_address(live.mesh.base, &live.node);
        }
    }

    /// Returns all links, ordered by peer.
    pub fn all(&self) -> Vec<Rc<Link>> {
        self.by_node.borrow().values().flatten().cloned().collect()
    }
}

impl LinkGuard<'_> {
    pub fn link(&self) -> &Rc<Link> {
        &self.link
    }
}

impl Drop for LinkGuard<'_> {
    fn drop(&mut self) {
        self.link.pair.ended(&self.link);
        self.links.count_change();
        let mut by_node = self.links.by_node.borrow_mut();
        if let Some(links) = by_node.get_mut(&self.link.peer.node) {
            links.retain(|link| !Rc::ptr_eq(link, &self.link));
            if links.is_empty() {
                by_node.remove(&self.link.peer.node);
            }
        }
    }
}

fn hop_key(connection: &Connection) -> Option<HopKey> {
    let mut exported = [0; _];
    connection.export_keying_material(&mut exported, HopKey::LABEL, &[]).ok()?;
    Some(HopKey::new(exported))
}

/// Maximum number of links to one node. Both ends can dial as seed and as target, and old links can
/// overlap new ones.
const LINKS_PER_NODE_MAX: usize = 16;
/// Maximum number of gossip messages in flight on one tunnel. Further ones are dropped.
const GOSSIP_IN_FLIGHT_MAX: usize = 16;
/// The same for notices about the history. A leader sends 40 heartbeats a second to each voter.
const NOTICES_IN_FLIGHT_MAX: usize = 32;
/// Maximum number of gossip addresses in the table.
const ADDRESSES_MAX: usize = 8_192;

#[cfg(test)]
mod tests;
