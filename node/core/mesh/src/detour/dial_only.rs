//! How a node reaches the peers that can only dial out, because they are behind NAT or a stateful firewall.
//!
//! Such a peer sends *greetings* from its ports to those of this node, which open the way back and keep it open. Their source
//! addresses are the peer's *mappings*. The socket sends the peer's datagrams there, while QUIC knows the peer by one address
//! that never changes. So tunnels work in both directions as they do between other nodes, and survive a change of the mapping.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use graticule_gossip_core::{Announcement, Generation, Member, NodeName, View};
use graticule_node_atomics::Moment;

use super::NodeId;

/// Where one endpoint of this node reaches one endpoint of a dial-only peer. A NAT may give each pair another port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mapping {
    pub own_endpoint: u8,
    pub peer_endpoint: u8,
    pub address: SocketAddr,
    /// The address of this machine that the peer has sent to. Its NAT accepts no other source.
    pub own_ip: Option<IpAddr>,
}

/// An authenticated greeting that has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Greeting {
    pub peer: NodeId,
    /// The peer's wall clock, which orders its greetings.
    pub sent_micros: u64,
    pub mapping: Mapping,
}

/// The dial-only peers of a node, with their mappings.
#[derive(Debug, Default)]
pub struct DialOnlyPeers {
    peers: BTreeMap<NodeName, DialOnlyPeer>,
    aliases_given: u32,
}

#[derive(Debug)]
struct DialOnlyPeer {
    /// Replaces the IP address that the peer announces, which machines at other sites may have too. A peer that this node
    /// already reaches at that address needs none, and its tunnels stay as they are.
    alias: Option<Ipv4Addr>,
    /// The latest greeting of each pair of endpoints, and when it has arrived.
    greetings: Vec<(Greeting, Moment)>,
    /// The peer's process, and since when this node knows it as dial-only.
    start: Option<(Generation, Moment)>,
    is_settled: bool,
    /// The address at which gossip has last shown that it cannot be dialled, and when.
    announced: Option<(SocketAddr, Moment)>,
}

impl DialOnlyPeers {
    /// Follows what the peers of `own` announce, and removes old mappings. Returns whether anything has changed.
    /// `is_direct` says whether a direct tunnel to a node is open.
    pub fn review(
        &mut self,
        view: &View,
        own: &NodeName,
        is_direct: impl Fn(&NodeName) -> bool,
        now: Moment,
    ) -> bool {
        let mut is_changed = false;
        // A peer with this node's own address is at another site, unless it is this node's predecessor.
        let here = view.member(own).map(|member| &member.announcement);
        let is_hidden = |peer: &Announcement| {
            let shares_address = |here: &Announcement| {
                here.mesh.base == peer.mesh.base && (here.is_dial_only || here.region != peer.region)
            };
            peer.is_dial_only || here.is_some_and(shares_address)
        };
        for (node, member) in &view.members {
            if is_hidden(&member.announcement) && node != own && !self.contains(node) {
                self.add(node, &is_direct);
                is_changed = true;
            }
        }
        self.peers.retain(|node, peer| {
            let member = view.member(node).filter(|Member { announcement, .. }| {
                peer.remains(is_hidden(announcement), announcement.mesh.base, now)
            });
            is_changed |= member.is_none_or(|member| peer.age(member.announcement.generation, now));
            member.is_some()
        });
        is_changed
    }

    /// Records a greeting of `node`. Returns whether it has changed a mapping.
    pub fn handle_greeting(
        &mut self,
        node: &NodeName,
        greeting: Greeting,
        is_direct: impl Fn(&NodeName) -> bool,
        now: Moment,
    ) -> bool {
        let Greeting { mapping, sent_micros, .. } = greeting;
        let is_same_pair = |other: &Mapping| {
            (other.own_endpoint, other.peer_endpoint) == (mapping.own_endpoint, mapping.peer_endpoint)
        };
        let greetings = &mut self.add(node, is_direct).greetings;
        if let Some((known, at)) = greetings.iter_mut().find(|(known, _)| is_same_pair(&known.mapping)) {
            // Somebody may have copied it. After a silence, the peer's clock may have been set back instead.
            if sent_micros <= known.sent_micros && now.since(*at) < SILENCE_MAX {
                return false;
            }
            if known.mapping == mapping {
                (*known, *at) = (greeting, now);
                return false;
            }
        }
        greetings.retain(|(known, _)| !is_same_pair(&known.mapping));
        // A NAT can pass a port on to another machine, or to another port of the same one.
        for peer in self.peers.values_mut() {
            peer.greetings.retain(|(Greeting { mapping: other, .. }, _)| {
                (other.own_endpoint, other.address) != (mapping.own_endpoint, mapping.address)
            });
        }
        self.peers.entry(node.clone()).and_modify(|peer| peer.greetings.push((greeting, now)));
        true
    }

    pub fn contains(&self, node: &NodeName) -> bool {
        self.peers.contains_key(node)
    }

    /// Returns the address by which QUIC knows a node that has announced `address`.
    pub fn address(&self, node: &NodeName, address: SocketAddr) -> SocketAddr {
        let alias = self.peers.get(node).and_then(|peer| peer.alias);
        alias.map_or(address, |alias| SocketAddr::from((alias, address.port())))
    }

    pub fn mappings(&self, node: &NodeName) -> Vec<Mapping> {
        let greetings = self.peers.get(node).into_iter().flat_map(|peer| &peer.greetings);
        greetings.map(|(greeting, _)| greeting.mapping).collect()
    }

    /// Returns whether only a detour can lead to `node`, because it cannot be dialled and does not greet this node.
    pub fn lacks_direct_path(&self, node: &NodeName) -> bool {
        self.peers.get(node).is_some_and(|peer| peer.alias.is_some() && peer.greetings.is_empty())
    }

    /// Returns whether others may not know yet that `node` is dial-only. Nothing is forwarded to it meanwhile, or they would
    /// open tunnels over a detour to its announced address, and lose those when they give it an alias.
    pub fn is_new(&self, node: &NodeName) -> bool {
        self.peers.get(node).is_some_and(|peer| !peer.is_settled)
    }

    fn add(&mut self, node: &NodeName, is_direct: impl Fn(&NodeName) -> bool) -> &mut DialOnlyPeer {
        self.peers.entry(node.clone()).or_insert_with(|| {
            self.aliases_given = self.aliases_given % ALIASES_MAX + 1;
            let alias = (!is_direct(node)).then_some(Ipv4Addr::from_bits(self.aliases_given));
            DialOnlyPeer { alias, greetings: Vec::new(), start: None, is_settled: false, announced: None }
        })
    }
}

impl DialOnlyPeer {
    /// Returns whether the peer still counts as dial-only. A new process must find that out again, and a new alias would end the
    /// tunnels that it has opened by then.
    fn remains(&mut self, is_hidden: bool, address: SocketAddr, now: Moment) -> bool {
        if is_hidden {
            self.announced = Some((address, now));
        }
        // A greeting can overtake gossip.
        self.greetings.iter().any(|(_, at)| now.since(*at) < SILENCE_MAX)
            || self.announced.is_some_and(|(known, at)| known == address && now.since(at) < DETECTION_TIME)
    }

    /// Applies what depends on time, and returns whether anything has changed.
    fn age(&mut self, generation: Generation, now: Moment) -> bool {
        let before = (self.greetings.len(), self.is_settled);
        self.greetings.retain(|(_, at)| now.since(*at) < MAPPING_LIFETIME);
        self.start.take_if(|(known, _)| *known != generation);
        self.is_settled = now.since(self.start.get_or_insert((generation, now)).1) >= SETTLING_TIME;
        before != (self.greetings.len(), self.is_settled)
    }
}

/// Returns whether an address only stands for a dial-only peer. Aliases are in 0.0.0.0/8, which no machine has.
pub fn is_alias(address: SocketAddr) -> bool {
    matches!(address.ip().to_canonical(), IpAddr::V4(ip) if (1..=ALIASES_MAX).contains(&ip.to_bits()))
}

const ALIASES_MAX: u32 = (1 << 24) - 1;
/// A new process finds out within this time whether it is dial-only.
const DETECTION_TIME: Duration = Duration::from_secs(10);
/// Several rounds of gossip.
const SETTLING_TIME: Duration = Duration::from_secs(1);
/// A peer greets at least twice in this time.
const SILENCE_MAX: Duration = Duration::from_millis(2_500);
/// Greetings end with the control tunnels, but the streams of request tunnels survive an outage of 20 s.
const MAPPING_LIFETIME: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use graticule_gossip_core::MeshAddress;

    use super::*;

    fn name(text: &str) -> NodeName {
        text.parse().unwrap()
    }

    fn private() -> SocketAddr {
        "192.168.1.10:7400".parse().unwrap()
    }

    fn announcement(node: &str) -> Announcement {
        let mesh = MeshAddress { base: private(), workers: 1 };
        Announcement::new(name(node), "eu".parse().unwrap(), Generation(1), mesh)
    }

    fn view(nodes: &[&str], is_dial_only: bool) -> View {
        let member = |node: &&str| {
            let announcement = Announcement { is_dial_only, ..announcement(node) };
            (name(node), Member { announcement, alive: true })
        };
        View { members: nodes.iter().map(member).collect() }
    }

    fn greet(peers: &mut DialOnlyPeers, node: &str, port: u16, sent_micros: u64, ms: u64) -> bool {
        let address = SocketAddr::from(([203, 0, 113, 7], port));
        let mapping = Mapping { own_endpoint: 0, peer_endpoint: 0, address, own_ip: None };
        let greeting = Greeting { peer: NodeId::of(&name(node)), sent_micros, mapping };
        peers.handle_greeting(&name(node), greeting, |_| false, Moment::from_millis(ms))
    }

    fn ports(peers: &DialOnlyPeers, node: &str) -> Vec<u16> {
        peers.mappings(&name(node)).iter().map(|mapping| mapping.address.port()).collect()
    }

    #[test]
    fn peers_with_one_private_address_get_different_aliases_unless_they_are_reached_there() {
        let mut peers = DialOnlyPeers::default();
        let view = view(&["a", "b", "near", "own"], true);
        let mut review =
            || peers.review(&view, &name("own"), |node| *node == name("near"), Moment::default());
        assert!(review() && !review());
        let [a, b, near] = ["a", "b", "near"].map(|node| peers.address(&name(node), private()));
        assert!(a != b && is_alias(a) && is_alias(b) && !is_alias(near));
        assert_eq!((a.port(), near), (7400, private()));
        assert!(peers.lacks_direct_path(&name("a")) && !peers.lacks_direct_path(&name("near")));
        assert!(!peers.contains(&name("own")));
    }

    #[test]
    fn mapping_follows_later_greetings_but_no_copy_of_an_earlier_one() {
        let mut peers = DialOnlyPeers::default();
        assert!(greet(&mut peers, "a", 1_000, 10, 0));
        assert!(!greet(&mut peers, "a", 1_000, 11, 250));
        assert!(!greet(&mut peers, "a", 666, 11, 260));
        assert!(greet(&mut peers, "a", 2_000, 12, 500));
        assert_eq!(ports(&peers, "a"), [2_000]);
        assert!(greet(&mut peers, "a", 3_000, 1, 3_000), "its clock was set back");
    }

    #[test]
    fn port_that_the_nat_passes_on_belongs_to_the_last_peer() {
        let mut peers = DialOnlyPeers::default();
        greet(&mut peers, "a", 1_000, 1, 0);
        greet(&mut peers, "b", 1_000, 1, 100);
        assert_eq!([ports(&peers, "a"), ports(&peers, "b")], [vec![], vec![1_000]]);
    }

    #[test]
    fn peer_stays_dial_only_while_it_greets_or_announces_that() {
        for is_announced in [true, false] {
            let mut peers = DialOnlyPeers::default();
            greet(&mut peers, "a", 1_000, 1, 0);
            let view = view(&["a"], is_announced);
            let mut state_at = |ms| {
                peers.review(&view, &name("own"), |_| false, Moment::from_millis(ms));
                (peers.contains(&name("a")), ports(&peers, "a").len())
            };
            assert_eq!(state_at(2_000), (true, 1));
            assert_eq!(state_at(20_000), (is_announced, usize::from(is_announced)));
            assert_eq!(state_at(30_000), (is_announced, 0));
        }
    }

    #[test]
    fn restarted_peer_keeps_its_alias_while_it_tests_itself_unless_it_has_moved() {
        for has_moved in [false, true] {
            let mut peers = DialOnlyPeers::default();
            let mut has_alias_at = |view: &View, ms| {
                peers.review(view, &name("own"), |_| false, Moment::from_millis(ms));
                is_alias(peers.address(&name("a"), private()))
            };
            assert!(has_alias_at(&view(&["a"], true), 60_000));
            let mut restarted = view(&["a"], false);
            if has_moved {
                restarted.members.get_mut(&name("a")).unwrap().announcement.mesh.base.set_port(7500);
            }
            assert_eq!([69_000, 70_000].map(|ms| has_alias_at(&restarted, ms)), [!has_moved, false]);
        }
    }

    #[test]
    fn peer_of_another_region_with_the_own_address_is_never_dialled_there() {
        let mut peers = DialOnlyPeers::default();
        let mut view = view(&["abroad", "own", "predecessor"], false);
        view.members.get_mut(&name("abroad")).unwrap().announcement.region = "us".parse().unwrap();
        for ms in [0, 60_000] {
            peers.review(&view, &name("own"), |_| false, Moment::from_millis(ms));
            assert_eq!(
                ["abroad", "predecessor"].map(|node| is_alias(peers.address(&name(node), private()))),
                [true, false]
            );
        }
    }

    #[test]
    fn peer_is_new_for_a_second_after_each_of_its_starts() {
        let mut peers = DialOnlyPeers::default();
        let mut view = view(&["a"], true);
        let mut state_at = |generation, ms| {
            view.members.get_mut(&name("a")).unwrap().announcement.generation = Generation(generation);
            let is_changed = peers.review(&view, &name("own"), |_| false, Moment::from_millis(ms));
            (peers.is_new(&name("a")), is_changed)
        };
        let states =
            [(1, 0), (1, 999), (1, 1_000), (2, 5_000), (2, 6_000)].map(|(start, ms)| state_at(start, ms));
        assert_eq!(states, [(true, true), (true, false), (false, true), (true, true), (false, true)]);
    }
}
