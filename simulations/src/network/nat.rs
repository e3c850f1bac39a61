//! Simulated NAT routers. They track flows as Linux does, and let in only the replies to datagrams that have gone out.
//!
//! TCP connections cannot be opened from outside. Those from inside are neither translated nor tracked, because nodes
//! communicate over UDP.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use graticule_node_atomics::Moment;
use rand::RngExt;
use rand::rngs::SmallRng;

use super::HostId;
use crate::random::{Purpose, generator};

/// The behaviour of a site's router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Nat {
    /// Whether each flow gets a random port. Otherwise it keeps its port, unless another host uses that for the same
    /// destination.
    pub has_random_ports: bool,
    /// How long a mapping lasts after its last outgoing datagram.
    pub idle: Duration,
    /// The largest IP packet that passes, in either direction.
    pub mtu_bytes: usize,
}

impl Default for Nat {
    fn default() -> Self {
        Self { has_random_ports: false, idle: Duration::from_secs(30), mtu_bytes: 1_500 }
    }
}

/// What happens to a router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NatFault {
    /// It forgets all mappings.
    Flush,
    /// It gets another public address, and forgets all mappings.
    NewAddress,
}

/// All routers, and the hosts behind them.
#[derive(Debug)]
pub(crate) struct Nats {
    routers: Vec<Router>,
    /// The position of the router of each host that has one.
    by_host: BTreeMap<HostId, usize>,
    addresses_drawn: u32,
    seed: u64,
}

#[derive(Debug)]
struct Router {
    site: String,
    nat: Nat,
    address: IpAddr,
    /// By remote address and public port.
    mappings: BTreeMap<(SocketAddr, u16), Mapping>,
    random: SmallRng,
}

#[derive(Debug, Clone, Copy)]
struct Mapping {
    host: HostId,
    private: SocketAddr,
    expires: Moment,
}

/// The ends of a datagram, as its sender addresses it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Flow {
    pub(crate) sender: HostId,
    pub(crate) from: SocketAddr,
    pub(crate) to: SocketAddr,
}

impl Nats {
    pub(crate) fn new(seed: u64) -> Self {
        Self { routers: Vec::new(), by_host: BTreeMap::new(), addresses_drawn: 0, seed }
    }

    /// Puts a host behind the router of a site, which is created with its first host.
    pub(crate) fn add(&mut self, host: HostId, site: &str, nat: Nat) {
        let position = self.position_of(site).unwrap_or(self.routers.len());
        if position == self.routers.len() {
            let address = self.draw_address();
            let random = generator(self.seed, Purpose::Nat, &[position as u64]);
            self.routers.push(Router {
                site: site.to_owned(),
                nat,
                address,
                mappings: BTreeMap::new(),
                random,
            });
        }
        self.by_host.insert(host, position);
    }

    /// Applies a fault to the router of a site. Returns `None` if the site has none.
    pub(crate) fn disturb(&mut self, site: &str, fault: NatFault) -> Option<()> {
        let position = self.position_of(site)?;
        if fault == NatFault::NewAddress {
            self.routers[position].address = self.draw_address();
        }
        self.routers[position].mappings.clear();
        Some(())
    }

    /// Returns whether packets from `from` reach the host `to` at its own address.
    pub(crate) fn is_addressable(&self, from: HostId, to: HostId) -> bool {
        !self.by_host.contains_key(&to) || self.are_on_one_side(from, to)
    }

    /// Returns the largest IP packet that the routers between two hosts let pass; `None` if there are none.
    pub(crate) fn mtu_bytes(&self, from: HostId, to: HostId) -> Option<usize> {
        if self.are_on_one_side(from, to) {
            return None;
        }
        [from, to].iter().filter_map(|host| Some(self.routers[*self.by_host.get(host)?].nat.mtu_bytes)).min()
    }

    /// Sends a datagram through its sender's router. `owner` is the host that has its destination address.
    ///
    /// Returns the source address that the receiver sees, and the host whose link the datagram takes. Returns `None` if
    /// it leads to no host.
    pub(crate) fn route(
        &mut self,
        flow: Flow,
        owner: Option<HostId>,
        now: Moment,
    ) -> Option<(SocketAddr, HostId)> {
        if let Some(owner) = owner
            && self.are_on_one_side(flow.sender, owner)
        {
            return Some((flow.from, owner));
        }
        let from = match self.by_host.get(&flow.sender) {
            Some(&position) => self.routers[position].translate(flow, now)?,
            None => flow.from,
        };
        if let Some(owner) = owner {
            return self.is_addressable(flow.sender, owner).then_some((from, owner));
        }
        let router = self.routers.iter().find(|router| router.address == flow.to.ip())?;
        let receiver = router.mappings.get(&(from, flow.to.port()))?.host;
        // Like many routers, it does not send packets from its own site back in.
        (!self.are_on_one_side(flow.sender, receiver)).then_some((from, receiver))
    }

    /// Returns the address at which an arriving datagram reaches `receiver`, or `None` if its router drops it.
    pub(crate) fn admit(&self, flow: Flow, receiver: HostId, now: Moment) -> Option<SocketAddr> {
        if self.is_addressable(flow.sender, receiver) {
            return Some(flow.to);
        }
        let router = &self.routers[*self.by_host.get(&receiver)?];
        let mapping = router.mappings.get(&(flow.from, flow.to.port()))?;
        (router.address == flow.to.ip() && mapping.host == receiver && now < mapping.expires)
            .then_some(mapping.private)
    }

    fn are_on_one_side(&self, one: HostId, other: HostId) -> bool {
        self.by_host.get(&one) == self.by_host.get(&other)
    }

    fn position_of(&self, site: &str) -> Option<usize> {
        self.routers.iter().position(|router| router.site == site)
    }

    fn draw_address(&mut self) -> IpAddr {
        self.addresses_drawn += 1;
        Ipv4Addr::from_bits(PUBLIC_NETWORK.to_bits() + self.addresses_drawn).into()
    }
}

impl Router {
    /// Creates or renews the mapping of an outgoing flow, and returns its public address. IPv6 does not pass.
    fn translate(&mut self, flow: Flow, now: Moment) -> Option<SocketAddr> {
        if flow.to.is_ipv6() {
            return None;
        }
        let mut same_destination = self.mappings.range((flow.to, 0)..=(flow.to, u16::MAX));
        let known =
            same_destination.find(|(_, mapping)| mapping.private == flow.from && now < mapping.expires);
        let port = match known {
            Some((&(_, port), _)) => port,
            None => self.free_port(flow, now)?,
        };
        let mapping = Mapping { host: flow.sender, private: flow.from, expires: now + self.nat.idle };
        self.mappings.insert((flow.to, port), mapping);
        Some(SocketAddr::new(self.address, port))
    }

    fn free_port(&mut self, flow: Flow, now: Moment) -> Option<u16> {
        self.mappings.retain(|_, mapping| now < mapping.expires);
        let kept = (!self.nat.has_random_ports).then_some(flow.from.port());
        let drawn = self.random.random_range(PORT_MIN..=u16::MAX);
        let mut candidates = kept.into_iter().chain(drawn..=u16::MAX).chain(PORT_MIN..drawn);
        candidates.find(|port| !self.mappings.contains_key(&(flow.to, *port)))
    }
}

/// Routers get their public addresses from the network for benchmarks (RFC 2544), in which no host is.
const PUBLIC_NETWORK: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 0);
const PORT_MIN: u16 = 1_024;

#[cfg(test)]
mod tests;
