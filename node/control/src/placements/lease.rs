//! Renews the `PlacementLease`, without which workers do not serve the primaries of this region. A node that was stalled or
//! cut off may have missed a failover, so it first copies the placements from other regions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{MemberState, RegionName};
use graticule_node_mesh::mesh::Condition;
use graticule_node_routing::placement::{AbsenceDetector, Signs};
use graticule_node_runtime::world::Clock;
use tokio::time::{Instant, sleep, timeout};

use super::PlacementStore;

impl PlacementStore {
    pub(super) async fn keep_lease(&self, clock: &dyn Clock) {
        let lease = &self.peers.shared.placement_lease;
        let mut detector = AbsenceDetector::new(clock.now());
        let mut copying = None;
        loop {
            let signs = Signs { has_contact: self.has_contact(), has_request: lease.take_use() };
            let was_absent = detector.observe(signs, clock.now());
            let expiry = detector.current_until();
            lease.set_expiry(expiry);
            if was_absent || expiry.is_some() {
                copying = None;
            }
            if expiry.is_some() {
                sleep(RENEWAL_INTERVAL).await;
                continue;
            }
            let answer = copying.get_or_insert_with(|| Box::pin(self.copy_from_other_regions()));
            if timeout(RENEWAL_INTERVAL, answer).await.is_ok() {
                detector.handle_answer();
            }
        }
    }

    /// Returns when all other regions have answered, or some time after the first. That one may have been absent too.
    async fn copy_from_other_regions(&self) {
        let mut missing = self.other_regions();
        let mut first_answer = None;
        loop {
            // Gossip takes longer than tunnels to notice that a node is back.
            let tunnels = Arc::clone(&self.peers.tunnels.borrow());
            let connected = tunnels.iter().filter(|tunnel| tunnel.reason.is_none());
            let asked = connected.filter(|tunnel| missing.contains(&tunnel.region));
            let nodes = asked.map(|tunnel| tunnel.node.clone()).collect();
            let copied = self.copy_from_nodes(nodes, ROUND_MAX).await;
            for tunnel in tunnels.iter().filter(|tunnel| copied.contains(&tunnel.node)) {
                missing.remove(&tunnel.region);
                first_answer.get_or_insert_with(Instant::now);
            }
            if missing.is_empty() || first_answer.is_some_and(|at| at.elapsed() >= ROUND_MAX) {
                return;
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    fn has_contact(&self) -> bool {
        let snapshot = self.peers.shared.snapshot();
        let regions = snapshot.mesh.regions.iter().enumerate();
        let others = regions.filter(|(position, _)| *position != snapshot.here.region.position());
        let mut peers = others.flat_map(|(_, region)| &region.peers);
        peers.any(|peer| matches!(peer.condition, Condition::Usable | Condition::Draining))
            || self.other_regions().is_empty()
    }

    /// Returns the other regions in which a node may be running.
    fn other_regions(&self) -> BTreeSet<RegionName> {
        let view = Arc::clone(&self.peers.view.borrow());
        let members = view.members.values().filter(|member| member.state() != MemberState::Left);
        let regions = members.map(|member| &member.announcement.region);
        regions.filter(|region| **region != self.peers.region).cloned().collect()
    }
}

const RENEWAL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a node or region that does not answer delays requests, if others do.
const ROUND_MAX: Duration = Duration::from_secs(2);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
