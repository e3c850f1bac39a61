//! Sends the greetings of a dial-only node, with which its peers can send to it.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use graticule_gossip_core::Announcement;
use graticule_node_mesh::detour::NodeId;
use graticule_node_mesh::mesh::greeted_endpoints;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use super::Mesh;

impl Mesh {
    /// Greets all peers while this node is dial-only, until the future is dropped.
    pub(super) async fn greet_peers(&self) {
        let mut search_at = Instant::now();
        loop {
            while !self.is_dial_only() {
                self.turned_dial_only.notified().await;
            }
            let is_search = search_at <= Instant::now();
            if is_search {
                search_at = Instant::now() + SEARCH_INTERVAL;
            }
            let view = self.view();
            if let Some(own) = view.member(&self.shared.snapshot().here.node).map(|own| &own.announcement) {
                for peer in view.members.values().map(|member| &member.announcement) {
                    let may_be_near = is_search && peer.region == own.region;
                    if may_be_near || !self.dial_only.borrow().lacks_direct_path(&peer.node) {
                        self.greet(own, peer);
                        yield_now().await;
                    }
                }
            }
            sleep(if self.is_large() { LARGE_FLEET_INTERVAL } else { INTERVAL }).await;
        }
    }

    pub(super) fn is_dial_only(&self) -> bool {
        self.shared.is_dial_only.load(Ordering::Relaxed)
    }

    /// Sends nothing without a control tunnel, whose key authenticates the greetings.
    fn greet(&self, own: &Announcement, peer: &Announcement) {
        let detours = &self.shared.detours;
        let routes = detours.routes();
        let base = self.announced_address(peer);
        let sent_micros = self.world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros();
        for (from, to) in greeted_endpoints(own, peer) {
            let greeting = routes.greeting(NodeId::of(&peer.node), from, to, sent_micros as u64);
            let Some((greeting, port)) = greeting.zip(base.port().checked_add(to.into())) else { return };
            detours.send(from, None, SocketAddr::new(base.ip(), port), &greeting);
        }
    }
}

/// A new port or public address interrupts the tunnels for at most this long.
const INTERVAL: Duration = Duration::from_millis(250);
const LARGE_FLEET_INTERVAL: Duration = Duration::from_secs(1);
/// How often the other dial-only nodes of the region are greeted, in case they are on the same network.
const SEARCH_INTERVAL: Duration = Duration::from_secs(10);
