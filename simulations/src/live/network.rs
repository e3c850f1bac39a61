//! The network between the nodes of a live fleet, with the same link properties as in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_local_fleet::wan::{Direction, LinkConditions};
use graticule_node_runtime::world::{Clock, World};
use parking_lot::{Mutex, MutexGuard};

use crate::Link;
use crate::fleet::FleetPlan;
use crate::network::link::{Path, QueueCounts};

/// The links between all nodes, by their positions in the fleet. Cheap to clone.
#[derive(Clone)]
pub(super) struct LiveNetwork {
    clock: Arc<dyn Clock>,
    paths: Arc<Mutex<BTreeMap<(usize, usize), Path>>>,
}

impl LiveNetwork {
    /// Creates the links of a plan. Their random numbers depend on `seed`.
    pub(super) fn new(plan: &FleetPlan, seed: u64) -> Self {
        let names: Vec<_> = plan.node_names().collect();
        let pairs = (0..names.len()).flat_map(|from| (0..names.len()).map(move |to| (from, to)));
        let path = |(from, to): (usize, usize)| {
            let link = plan.base_link(&names[from], &names[to])?;
            Some(((from, to), Path::new(link, seed, [from as u64, to as u64])))
        };
        let paths = Arc::new(Mutex::new(pairs.filter_map(path).collect()));
        Self { clock: World::system().clock, paths }
    }

    /// Changes the link in one direction between two nodes.
    pub(super) fn change_link(&self, from: usize, to: usize, link: Link) {
        if let Some(path) = self.paths().get_mut(&(from, to)) {
            path.link = link;
        }
    }

    /// Returns the counts of every direction so far, by the positions of its nodes.
    pub(super) fn queue_counts(&self) -> BTreeMap<[u64; 2], QueueCounts> {
        self.paths()
            .iter()
            .map(|((from, to), path)| ([*from as u64, *to as u64], path.queue_counts))
            .collect()
    }

    /// Returns how datagrams are delivered from a node to one that it dials, and the responses.
    pub(super) fn conditions(&self, from: usize, to: usize) -> LinkConditions {
        let network = self.clone();
        Arc::new(move |way, bytes| match way {
            Direction::There => network.cross((from, to), bytes),
            Direction::Back => network.cross((to, from), bytes),
        })
    }

    fn cross(&self, way: (usize, usize), bytes: usize) -> [Option<Duration>; 2] {
        let now = self.clock.now();
        let passage = self.paths().get_mut(&way).and_then(|path| path.cross(bytes, now));
        let late = passage.map(|passage| passage.late + passage.held);
        [late, passage.filter(|passage| passage.twice).map(|passage| passage.late)]
    }

    /// Locks the links. The lock is held only to calculate one delivery, never across an await.
    fn paths(&self) -> MutexGuard<'_, BTreeMap<(usize, usize), Path>> {
        self.paths.lock()
    }
}

#[cfg(test)]
mod tests {
    use graticule_geo::Coordinates;
    use graticule_local_fleet::wan::{Relays, Route};
    use graticule_node_runtime::task;
    use tokio::net::UdpSocket;
    use tokio::time::timeout;

    use super::*;
    use crate::fleet::RegionPlan;

    const SOON: Duration = Duration::from_millis(300);

    async fn arrives(socket: &UdpSocket) -> Option<std::net::SocketAddr> {
        let mut buffer = [0; 16];
        timeout(SOON, socket.recv_from(&mut buffer)).await.ok().map(|received| received.unwrap().1)
    }

    #[test]
    fn a_cut_affects_one_direction_of_both_relays() {
        task::local_runtime().unwrap().block_on(async {
            let here = Coordinates::new(50.0, 8.0).unwrap();
            let region = RegionPlan { nodes: 2, ..RegionPlan::new("r", "DE".parse().unwrap(), here) };
            let regions = vec![region];
            let tenants = Vec::new();
            let jitter = Duration::ZERO;
            let plan = FleetPlan {
                regions,
                tenants,
                requests_in_flight_max: 1,
                jitter,
                dns: false,
                collector: None,
                detours: None,
                history_voters: 0,
                acme: false,
                stand_ins: None,
                issuers: Vec::new(),
            };
            let network = LiveNetwork::new(&plan, 1);
            let one = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let other = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let route =
                |to: &UdpSocket, conditions| Route { target: to.local_addr().unwrap(), ports: 1, conditions };
            let routes = vec![route(&other, network.conditions(0, 1)), route(&one, network.conditions(1, 0))];
            let (_relays, addresses) = Relays::start(routes).await.unwrap();
            let there = addresses[0];
            let back = addresses[1];
            one.send_to(b"dial", there).await.unwrap();
            let flow = arrives(&other).await.unwrap();
            let cut = Link { cut: true, ..plan.base_link("r-1", "r-2").unwrap() };

            network.change_link(1, 0, cut);
            other.send_to(b"answer", flow).await.unwrap();
            other.send_to(b"dial", back).await.unwrap();
            assert_eq!(
                arrives(&one).await,
                None,
                "neither answers nor dials get from the second to the first"
            );
            one.send_to(b"again", there).await.unwrap();
            assert_eq!(arrives(&other).await, Some(flow), "the other direction is not touched");

            network.change_link(1, 0, Link { cut: false, ..cut });
            other.send_to(b"answer", flow).await.unwrap();
            assert_eq!(arrives(&one).await, Some(there));
        });
    }
}
