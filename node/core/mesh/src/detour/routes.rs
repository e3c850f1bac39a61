//! Decides for each datagram whether it takes a detour or goes to a mapping, and what becomes of one that has arrived in an envelope.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;

use graticule_gossip_core::{MeshAddress, NodeName};

use super::envelope::{Envelope, Leg};
use super::halves::{SPLIT_BYTES_MAX, is_half};
use super::{Echo, EchoKind, HopKey, Mapping, NodeId, is_quic};

/// What a node knows about the paths to all others. It is replaced as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Routes {
    own: NodeId,
    /// `None` if two nodes have the id. Neither of them takes part in detours.
    neighbours: BTreeMap<NodeId, Option<Neighbour>>,
    /// The peers that are reached by a detour, by their control address.
    detoured: BTreeMap<SocketAddr, NodeId>,
    /// The mappings of dial-only peers, by the address at which QUIC knows their endpoint.
    mappings: BTreeMap<SocketAddr, Vec<Mapping>>,
    /// That address, by the own endpoint and the address of a mapping.
    sources: BTreeMap<(u8, SocketAddr), SocketAddr>,
    forwarded_bytes_per_second_max: u64,
}

/// Another member of the mesh.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Neighbour {
    pub node: NodeName,
    /// Where this node dials it.
    pub address: MeshAddress,
    /// The keys of the control tunnels with it, the newest first.
    pub keys: Vec<HopKey>,
    /// The node through which it is reached, if any.
    pub via: Option<NodeId>,
    /// Whether its detour replaces a broken path.
    pub is_cut_off: bool,
    /// The largest payload that this detour is known to carry.
    pub whole_bytes_max: u16,
    pub is_dial_only: bool,
    /// See [`DialOnlyPeers::is_new`](super::DialOnlyPeers::is_new).
    pub is_new: bool,
    pub mappings: Vec<Mapping>,
}

/// The next hop of a datagram on a detour.
#[derive(Debug, Clone, Copy)]
pub struct Hop<'r> {
    pub address: SocketAddr,
    envelope: Envelope,
    key: &'r HopKey,
    whole_bytes_max: u16,
}

/// What to do with a datagram that is not for QUIC as it is.
#[derive(Debug)]
pub enum Arrival<'r, 'd> {
    /// This node is in between.
    Forward { hop: Hop<'r>, payload: &'d [u8] },
    /// Give the payload, or the datagram of which it is a half, to QUIC as if it had come from this address.
    Deliver { from: SocketAddr, payload: &'d [u8] },
    /// A ping for this node. `detour` has its source and its forwarder, unless it has come directly.
    Ping { echo: Echo, detour: Option<(NodeId, NodeId)> },
    /// A pong, with its source and its forwarder like a ping.
    Pong { echo: Echo, detour: Option<(NodeId, NodeId)> },
    /// A knock that this node may have asked for.
    Knock { token: u64 },
    /// A greeting from an endpoint of a dial-only peer to one of this node.
    Greeting { peer: NodeId, peer_endpoint: u8, own_endpoint: u8, sent_micros: u64 },
}

impl Routes {
    /// A node that must not forward has a rate of 0.
    pub fn new(
        own: &NodeName,
        members: impl IntoIterator<Item = Neighbour>,
        forwarded_bytes_per_second_max: u64,
    ) -> Self {
        let own = NodeId::of(own);
        let mut neighbours = BTreeMap::from([(own, None)]);
        for mut neighbour in members {
            neighbour.address.base = canonical(neighbour.address.base);
            match neighbours.entry(NodeId::of(&neighbour.node)) {
                Entry::Vacant(entry) => *entry.insert(None) = Some(neighbour),
                Entry::Occupied(entry) => *entry.into_mut() = None,
            }
        }
        let known = neighbours.iter().filter_map(|(id, neighbour)| Some((*id, neighbour.as_ref()?)));
        let detoured = known.filter(|(_, neighbour)| neighbour.via.is_some());
        let detoured = detoured.map(|(id, neighbour)| (neighbour.address.base, id)).collect();
        let mut mappings = BTreeMap::<_, Vec<_>>::new();
        let mut sources = BTreeMap::new();
        for neighbour in neighbours.values().flatten() {
            for mapping in &neighbour.mappings {
                let Some(address) = neighbour.endpoint(mapping.peer_endpoint) else { continue };
                mappings.entry(address).or_default().push(*mapping);
                sources.insert((mapping.own_endpoint, canonical(mapping.address)), address);
            }
        }
        Self { own, neighbours, detoured, mappings, sources, forwarded_bytes_per_second_max }
    }

    pub fn has_dial_only_peers(&self) -> bool {
        self.neighbours.values().flatten().any(|neighbour| neighbour.is_dial_only)
    }

    /// Returns where the endpoint with the number `endpoint` sends datagrams for `destination`, if not there.
    pub fn mapping(&self, endpoint: u8, destination: SocketAddr) -> Option<Mapping> {
        self.nearest_mapping(endpoint, destination).filter(|mapping| mapping.own_endpoint == endpoint)
    }

    /// The same for a forwarded datagram, which may leave through another endpoint, because nothing returns to its source.
    pub fn nearest_mapping(&self, endpoint: u8, destination: SocketAddr) -> Option<Mapping> {
        let mappings = self.mappings.get(&canonical(destination))?;
        mappings.iter().copied().min_by_key(|mapping| mapping.own_endpoint != endpoint)
    }

    /// Returns the address by which QUIC knows the sender of a datagram that has come `from` a mapping.
    pub fn source(&self, endpoint: u8, from: SocketAddr) -> Option<SocketAddr> {
        self.sources.get(&(endpoint, canonical(from))).copied()
    }

    /// Returns a greeting between the endpoints with these numbers; `None` without a key.
    pub fn greeting(&self, peer: NodeId, from: u8, to: u8, sent_micros: u64) -> Option<Vec<u8>> {
        let leg = Leg::Greeting { destination: peer };
        let envelope = Envelope { leg, source: self.own, source_endpoint: from, destination_endpoint: to };
        let mut datagram = Vec::new();
        envelope.seal(self.neighbour(peer)?.keys.first()?, &sent_micros.to_be_bytes(), &mut datagram);
        Some(datagram)
    }

    pub fn has_detours(&self) -> bool {
        !self.detoured.is_empty()
    }

    /// Returns each peer that is reached by a detour, with the node in between.
    pub fn detours(&self) -> impl Iterator<Item = (&NodeName, &NodeName)> {
        let peers = self.detoured.values().filter_map(|id| self.neighbour(*id));
        peers.filter_map(|peer| Some((&peer.node, &self.neighbour(peer.via?)?.node)))
    }

    pub fn forwarded_bytes_per_second_max(&self) -> u64 {
        self.forwarded_bytes_per_second_max
    }

    pub fn neighbour(&self, id: NodeId) -> Option<&Neighbour> {
        self.neighbours.get(&id)?.as_ref()
    }

    /// Returns the hop for a datagram from the endpoint with the number `endpoint`; `None` if it is sent directly.
    /// See [`Hop::takes_whole`].
    pub fn departure(&self, endpoint: u8, destination: SocketAddr) -> Option<Hop<'_>> {
        self.departure_if(|_| true, endpoint, destination)
    }

    /// The same for the spare port of that endpoint. Responses return to the usual port, which may be blocked on all paths, so
    /// a direct path that works at all is kept.
    pub fn spare_departure(&self, endpoint: u8, destination: SocketAddr) -> Option<Hop<'_>> {
        self.departure_if(|neighbour| neighbour.is_cut_off, endpoint, destination)
    }

    fn departure_if(
        &self,
        applies: fn(&Neighbour) -> bool,
        endpoint: u8,
        destination: SocketAddr,
    ) -> Option<Hop<'_>> {
        let destination = canonical(destination);
        let (base, id) = self.detoured.range(..=destination).next_back()?;
        let neighbour = self.neighbour(*id)?;
        let offset = destination.port().checked_sub(base.port())?;
        if base.ip() != destination.ip() || offset > neighbour.address.workers || !applies(neighbour) {
            return None;
        }
        let hop = self.through(neighbour.via?, *id, endpoint, offset.try_into().ok()?)?;
        Some(Hop { whole_bytes_max: neighbour.whole_bytes_max, ..hop })
    }

    /// Returns the hop for an echo that goes to `destination` through `forwarder`, between the endpoints with one number.
    pub fn echo_through(&self, forwarder: NodeId, destination: NodeId, endpoint: u8) -> Option<Hop<'_>> {
        self.through(forwarder, destination, endpoint, endpoint)
    }

    /// Workers forward, because the control runtime must stay responsive. All datagrams from one node to another use the
    /// same worker, so that pings test the port that tunnels use.
    fn through(
        &self,
        forwarder: NodeId,
        destination: NodeId,
        source_endpoint: u8,
        destination_endpoint: u8,
    ) -> Option<Hop<'_>> {
        let neighbour = self.neighbour(forwarder)?;
        let worker =
            self.own.0.wrapping_sub(destination.0 / 2).checked_rem(neighbour.address.workers.into())?;
        let leg = Leg::ToForwarder { destination };
        Some(Hop {
            address: neighbour.endpoint(u8::try_from(worker + 1).ok()?)?,
            envelope: Envelope { leg, source: self.own, source_endpoint, destination_endpoint },
            key: neighbour.keys.first()?,
            whole_bytes_max: u16::MAX,
        })
    }

    /// Returns `None` if the datagram is to be dropped.
    pub fn arrival<'d>(&self, datagram: &'d [u8]) -> Option<Arrival<'_, 'd>> {
        if let Some(echo) = Echo::decode(datagram) {
            return self.echo(echo, None);
        }
        let keys_of = |id| self.neighbour(id).map_or(&[][..], |neighbour| &neighbour.keys);
        let (envelope, payload) = Envelope::open(datagram, keys_of)?;
        match envelope.leg {
            Leg::ToForwarder { .. } if self.forwarded_bytes_per_second_max == 0 => None,
            // The destination's own detour is not taken, so there is at most one node in between.
            Leg::ToForwarder { destination } => {
                let neighbour = self.neighbour(destination).filter(|neighbour| !neighbour.is_new)?;
                let hop = Hop {
                    address: neighbour.endpoint(envelope.destination_endpoint)?,
                    envelope: Envelope { leg: Leg::FromForwarder { forwarder: self.own }, ..envelope },
                    key: neighbour.keys.first()?,
                    whole_bytes_max: u16::MAX,
                };
                Some(Arrival::Forward { hop, payload })
            }
            Leg::FromForwarder { .. } if is_quic(payload) || is_half(payload) => {
                let from = self.neighbour(envelope.source)?.endpoint(envelope.source_endpoint)?;
                Some(Arrival::Deliver { from, payload })
            }
            Leg::FromForwarder { forwarder } => {
                self.echo(Echo::decode(payload)?, Some((envelope.source, forwarder)))
            }
            Leg::Greeting { destination } => (destination == self.own).then_some(Arrival::Greeting {
                peer: envelope.source,
                peer_endpoint: envelope.source_endpoint,
                own_endpoint: envelope.destination_endpoint,
                sent_micros: u64::from_be_bytes(*payload.first_chunk()?),
            }),
        }
    }

    fn echo<'d>(&self, echo: Echo, detour: Option<(NodeId, NodeId)>) -> Option<Arrival<'_, 'd>> {
        match echo.kind {
            EchoKind::Ping => (echo.target == self.own).then_some(Arrival::Ping { echo, detour }),
            EchoKind::Pong => Some(Arrival::Pong { echo, detour }),
            EchoKind::Knock => Some(Arrival::Knock { token: echo.token }),
        }
    }
}

impl Neighbour {
    /// Returns the endpoint that this node's endpoint with this number pings: the same, or one that it has a mapping to.
    pub fn pinged_endpoint(&self, number: u8) -> Option<SocketAddr> {
        let mapping = self.mappings.iter().find(|mapping| mapping.own_endpoint == number);
        self.endpoint(mapping.map_or(number, |mapping| mapping.peer_endpoint))
    }

    /// Returns `None` if the node has no endpoint with this number.
    pub fn endpoint(&self, number: u8) -> Option<SocketAddr> {
        let MeshAddress { base, workers } = self.address;
        let port = base.port().checked_add(number.into())?;
        (u16::from(number) <= workers).then(|| SocketAddr::new(base.ip(), port))
    }
}

impl Hop<'_> {
    /// Appends the datagram that carries `payload` to `out`.
    pub fn seal(&self, payload: &[u8], out: &mut Vec<u8>) {
        self.envelope.seal(self.key, payload, out);
    }

    /// Returns whether a payload of this length is sent as it is. If not, [`split`](super::split) it.
    pub fn takes_whole(&self, payload_bytes: usize) -> bool {
        payload_bytes <= self.whole_bytes_max.into() || payload_bytes > SPLIT_BYTES_MAX
    }

    /// Returns whether the datagram is for the control endpoint.
    pub fn is_control(&self) -> bool {
        self.envelope.destination_endpoint == 0
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

#[cfg(test)]
mod tests;
