//! Selects the workers of a peer that each worker dials.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use graticule_gossip_core::{Announcement, MeshAddress, NodeName};

use super::rendezvous::rank;

/// Returns the numbers of the tunnels that `worker`, one of its node's `own_workers`, keeps to a peer with `peer_workers`.
///
/// Each worker has at least one tunnel. A node has at least as many as the peer has workers, so that all of these get requests.
pub fn tunnel_numbers(worker: u16, own_workers: u16, peer_workers: u16) -> impl Iterator<Item = u16> {
    (worker..peer_workers.max(worker + 1)).step_by(own_workers.max(1).into())
}

/// Returns the address at which the node `own` dials `peer` for the tunnel with this [number](tunnel_numbers). Its port
/// is base + 1 + ((hash(own) + number) mod the peer's workers).
///
/// The hash prevents the first tunnels of all nodes, which carry most at low load, from ending at the same worker. Returns `None`
/// if the peer announces no workers or no port that exists.
pub fn worker_address(own: &NodeName, number: u16, peer: MeshAddress) -> Option<SocketAddr> {
    PortChoice::of(number).address(own, peer)
}

/// Returns the pairs of endpoints between which either node dials, each with the number at `own` first. Every endpoint of
/// both nodes is in at least one pair.
pub fn greeted_endpoints(own: &Announcement, peer: &Announcement) -> BTreeSet<(u8, u8)> {
    let dialled = |from: &Announcement, to: &Announcement| -> Vec<(u8, u8)> {
        let pair = |number: u16| {
            let worker = number.checked_rem(from.mesh.workers)?;
            let offset = worker_address(&from.node, number, to.mesh)?.port() - to.mesh.base.port();
            u8::try_from(worker + 1).ok().zip(u8::try_from(offset).ok())
        };
        (0..from.mesh.workers.max(to.mesh.workers)).filter_map(pair).collect()
    };
    let inbound = dialled(peer, own).into_iter().map(|(there, here)| (here, there));
    [(0, 0)].into_iter().chain(dialled(own, peer)).chain(inbound).collect()
}

/// The ports between which a tunnel is dialled: the usual ones, or the next ones to try if those are blocked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortChoice {
    number: u16,
    failures: u32,
}

impl PortChoice {
    /// Returns the usual ports of the tunnel with this number.
    pub fn of(number: u16) -> Self {
        Self { number, failures: 0 }
    }

    pub fn usual(self) -> Self {
        Self::of(self.number)
    }

    pub fn is_usual(self) -> bool {
        self.failures == 0
    }

    pub fn next(self) -> Self {
        Self { failures: self.failures.wrapping_add(1), ..self }
    }

    /// Returns whether to dial from another port than the worker's own, which may be the one that is blocked.
    pub fn uses_spare_port(self) -> bool {
        self.failures % 3 == 2
    }

    /// Like [`worker_address`]. Each failure halves the number of the peer's worker, because a firewall that was made for
    /// fewer workers has the lower ports open. After the first worker, all follow in turn.
    pub fn address(self, own: &NodeName, peer: MeshAddress) -> Option<SocketAddr> {
        let workers = u64::from(peer.workers);
        let usual = (rank(&[own.as_str()]).checked_rem(workers)? + u64::from(self.number)) % workers;
        let steps = self.failures - self.failures.saturating_add(1) / 3;
        let halvings = usual.bit_width();
        let index = if steps <= halvings { usual >> steps } else { u64::from(steps - halvings) % workers };
        let port = u64::from(peer.base.port()) + 1 + index;
        Some(SocketAddr::new(peer.base.ip(), u16::try_from(port).ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn peer(port: u16, workers: u16) -> MeshAddress {
        MeshAddress { base: SocketAddr::from(([192, 0, 2, 7], port)), workers }
    }

    fn node(number: u32) -> NodeName {
        format!("node-{number}").parse().unwrap()
    }

    proptest! {
        #[test]
        fn every_worker_of_both_nodes_has_a_tunnel(own: u32, base in 1u16..60_000, own_workers in 1u16..=64, workers in 1u16..=64) {
            let numbers: Vec<Vec<_>> = (0..own_workers).map(|worker| tunnel_numbers(worker, own_workers, workers).collect()).collect();
            prop_assert!(numbers.iter().all(|own| !own.is_empty()));
            prop_assert_eq!(numbers.concat().len(), usize::from(own_workers.max(workers)));
            let ports: BTreeSet<_> = numbers
                .concat()
                .into_iter()
                .filter_map(|number| worker_address(&node(own), number, peer(base, workers)))
                .map(|address| address.port())
                .collect();
            prop_assert_eq!(ports, (base + 1..=base + workers).collect::<BTreeSet<_>>());
        }

        #[test]
        fn blocked_worker_soon_tries_the_first_port_and_then_all_from_its_own(own: u32, worker in 0u16..64, workers in 1u16..=64) {
            let choices = std::iter::successors(Some(PortChoice::of(worker)), |choice| Some(choice.next()));
            let ports: Vec<_> = choices
                .filter(|choice| !choice.uses_spare_port())
                .filter_map(|choice| choice.address(&node(own), peer(7_000, workers)))
                .map(|address| address.port())
                .take(7 + usize::from(workers))
                .collect();
            prop_assert!(ports[..7].contains(&7_001));
            prop_assert_eq!(BTreeSet::from_iter(ports), (7_001..=7_000 + workers).collect::<BTreeSet<_>>());
        }

        #[test]
        fn only_valid_ports_are_dialled(own: u32, worker: u16, base: u16, workers: u16) {
            if let Some(address) = worker_address(&node(own), worker, peer(base, workers)) {
                prop_assert!(address.port() > base);
                prop_assert_eq!(address.ip(), peer(base, workers).base.ip());
            }
        }
    }

    #[test]
    fn peer_without_workers_or_valid_port_has_no_address() {
        assert_eq!(worker_address(&node(1), 0, peer(7_000, 0)), None);
        assert_eq!(worker_address(&node(1), 0, peer(65_535, 1)), None);
    }

    #[test]
    fn nodes_with_one_worker_are_spread_over_workers_of_peer() {
        let ports: BTreeSet<_> = (0..64)
            .filter_map(|own| worker_address(&node(own), 0, peer(7_000, 4)))
            .map(|a| a.port())
            .collect();
        assert_eq!(ports, BTreeSet::from([7_001, 7_002, 7_003, 7_004]));
    }

    #[test]
    fn greetings_cover_every_endpoint_and_every_dial_for_any_numbers_of_workers() {
        let announcement = |node: &str, workers| {
            let generation = graticule_gossip_core::Generation(1);
            Announcement::new(node.parse().unwrap(), "eu".parse().unwrap(), generation, peer(7400, workers))
        };
        for (own_workers, peer_workers) in [(1, 1), (1, 8), (8, 1), (3, 5), (64, 64)] {
            let (site, edge) = (announcement("site", own_workers), announcement("edge", peer_workers));
            let pairs = greeted_endpoints(&site, &edge);
            for worker in 0..peer_workers {
                for number in tunnel_numbers(worker, peer_workers, own_workers) {
                    let dialled = worker_address(&edge.node, number, site.mesh).unwrap().port() - 7400;
                    assert!(pairs.contains(&(dialled as u8, worker as u8 + 1)));
                }
            }
            let own: BTreeSet<_> = pairs.iter().map(|(own, _)| u16::from(*own)).collect();
            assert!(own.into_iter().eq(0..=own_workers));
            assert!(pairs.len() <= usize::from(1 + 2 * own_workers.max(peer_workers)));
        }
    }
}
