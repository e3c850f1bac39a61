//! Determines whether the nodes of a simulated fleet are connected and agree about its members.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use graticule_node_mesh::mesh::{Condition, TUNNELS_PER_REGION_MAX};
use tokio::time::{Instant, sleep};

use super::{Fleet, Machine};

impl Fleet {
    /// Returns the condition that `node` currently assigns to a peer; `None` if it does not know the
    /// peer.
    pub fn condition(&self, node: &str, peer: &str) -> io::Result<Option<Condition>> {
        let snapshot = self.machine(node)?.snapshot()?;
        let mut peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
        Ok(peers.find(|known| known.node.as_str() == peer).map(|known| known.condition))
    }

    /// Returns whether every running node considers every other running node usable. In a large region,
    /// only as many nodes count as a node keeps tunnels to. Sites behind NAT need not reach each other.
    pub fn is_fully_connected(&self) -> io::Result<bool> {
        let running: BTreeMap<_, _> = self
            .machines()
            .filter(|machine| machine.is_running())
            .map(|machine| (machine.name(), machine.region()))
            .collect();
        for (node, own) in &running {
            let snapshot = self.machine(node)?.snapshot()?;
            let peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
            let usable = peers.filter(|peer| peer.condition == Condition::Usable);
            let usable: Vec<_> = usable.filter_map(|peer| running.get(peer.node.as_str())).collect();
            let home = self.plan.region(own);
            let linked =
                self.plan.regions.iter().filter(|region| home.is_some_and(|home| home.has_links_to(region)));
            for region in linked.map(|region| region.name.as_str()) {
                let others = running.values().filter(|there| **there == region).count();
                let others = others - usize::from(*own == region);
                let reached = usable.iter().filter(|there| ***there == region).count();
                if reached < others.min(TUNNELS_PER_REGION_MAX) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns whether the gossip view of every running node lists exactly the running nodes as alive.
    pub fn views_agree(&self) -> bool {
        let running = self.machines().filter(|machine| machine.is_running());
        let running: BTreeSet<_> = running.map(Machine::name).collect();
        let mut views = self.machines().filter_map(Machine::view);
        views.all(|view| view.live().map(|member| member.node.as_str()).eq(running.iter().copied()))
    }

    /// Waits until [`Fleet::views_agree`] and returns how long that took, or an error after `limit`.
    pub async fn wait_until_agreed(&self, limit: Duration) -> io::Result<Duration> {
        wait_until(|| Ok(self.views_agree()), limit, "the nodes' gossip views did not agree").await
    }

    /// Waits until [`Fleet::is_fully_connected`] and returns how long that took, or an error after
    /// `limit`.
    pub async fn wait_until_connected(&self, limit: Duration) -> io::Result<Duration> {
        wait_until(|| self.is_fully_connected(), limit, "nodes did not connect").await
    }
}

/// Returns how long it took until `is_reached` was true. After `limit`, fails with a message that begins with `failure`.
async fn wait_until(
    is_reached: impl Fn() -> io::Result<bool>,
    limit: Duration,
    failure: &str,
) -> io::Result<Duration> {
    let began = Instant::now();
    while !is_reached()? {
        if began.elapsed() >= limit {
            return Err(io::Error::new(io::ErrorKind::TimedOut, format!("{failure} within {limit:?}")));
        }
        sleep(LOOK_INTERVAL).await;
    }
    Ok(began.elapsed())
}

const LOOK_INTERVAL: Duration = Duration::from_millis(10);
