//! Selects the peers that this node keeps tunnels to: a limited number in each region.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{Announcement, NodeName, View};
use graticule_node_atomics::PeerId;
use graticule_node_base::RegionIndex;
use graticule_node_mesh::mesh;
use graticule_node_policy::policy::Fleet;
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::{self, Task};
use graticule_node_state::PeerTarget;

use super::Mesh;
use super::tracking::Outage;

/// The tasks that maintain tunnels, with their targets.
type TargetTasks = BTreeMap<PeerId, (PeerTarget, Task)>;

impl Mesh {
    /// Maintains tunnels to the peers that result from the view and the documents, and publishes them to
    /// the workers.
    pub(super) async fn keep_targets(self: Rc<Self>) {
        let mut view = self.view.clone();
        let mut published = self.shared.published();
        let mut cordons = self.cordons.subscribe();
        let mut needs_neighbours = self.shared.needs_neighbours.subscribe();
        let mut tasks = TargetTasks::new();
        loop {
            let seen = Arc::clone(&view.borrow_and_update());
            self.links.learn_view(&seen);
            self.tracking.set_sparing(self.is_large() && !self.settings.uses_all_peers);
            let snapshot = self.shared.snapshot();
            let voters = self.voters();
            let selected = self.select_targets(&snapshot, &seen, &voters);
            self.retarget(&mut tasks, &selected);
            let here = snapshot.policy.fleet.region(snapshot.here.region).map(|region| &region.name);
            let skipped = if *needs_neighbours.borrow_and_update() { None } else { here };
            let for_requests =
                selected.into_iter().filter(|target| Some(&target.region) != skipped).collect();
            self.shared.peers.retarget(for_requests);
            tokio::select! {
                biased;
                changed = view.changed() => if changed.is_err() { return },
                () = self.shared.another_policy(&snapshot.policy, &mut published) => {}
                () = self.other_voters(&voters) => {}
                Ok(()) = cordons.changed() => {}
                Ok(()) = needs_neighbours.changed() => {}
                () = self.readdressed.notified() => {}
            }
        }
    }

    async fn other_voters(&self, voters: &[NodeName]) {
        match &self.history {
            Some(history) => history.other_voters(voters).await,
            None => std::future::pending().await,
        }
    }

    fn retarget(self: &Rc<Self>, tasks: &mut TargetTasks, selected: &[PeerTarget]) {
        tasks.retain(|id, (target, _)| {
            let stays = selected.contains(target);
            if selected.iter().all(|target| target.id != *id) {
                self.tracking.remove(*id);
            } else if !stays {
                let reason = "its announcement has changed".to_owned();
                self.tracking.disconnected(*id, Outage { reason, is_silent: false });
            }
            stays
        });
        for target in selected {
            tasks.entry(target.id).or_insert_with(|| {
                self.tracking.keep(target);
                let keeping = Rc::clone(self).keep_link(target.clone());
                (target.clone(), task::spawn("control tunnel", keeping))
            });
        }
    }

    /// Returns a limited number of live nodes in each region, and as many that gossip considers dead.
    /// Dead nodes are dialled until they are forgotten, so that the parts of a partitioned mesh
    /// reconnect. They have a separate limit, so that they do not displace live ones. A connected node
    /// counts as live regardless of gossip. Voters are always included: each may become leader.
    /// So are the leaders of features. A dial-only node keeps tunnels to all, because none could dial it on demand.
    fn select_targets(&self, snapshot: &Snapshot, view: &View, voters: &[NodeName]) -> Vec<PeerTarget> {
        let fleet = &snapshot.policy.fleet;
        let own = &snapshot.here.node;
        let mut by_region: BTreeMap<_, Vec<&Announcement>> = BTreeMap::new();
        for (node, member) in &view.members {
            let announcement = &member.announcement;
            if node != own && !fleet.revoked.contains(node) {
                let alive = member.alive || self.links.to(node).is_some();
                // Cordoned nodes must not take the places of those in service.
                let is_cordoned = snapshot.cordons.has_node(node);
                by_region.entry((&announcement.region, alive, is_cordoned)).or_default().push(announcement);
            }
        }
        let leaders = (self.settings.leaders)(view);
        let nodes_max = if self.is_dial_only() { usize::MAX } else { self.settings.tunnels_per_region_max };
        let mut targets = Vec::new();
        for ((region, ..), members) in by_region {
            let Some(index) = fleet.region_by_name(region) else { continue };
            let expected_rtt = expected_rtt(fleet, snapshot.here.region, index);
            let names = members.iter().map(|member| &member.node);
            let chosen = mesh::select(own, names, nodes_max);
            let chosen = members.iter().filter(|member| {
                chosen.contains(&&member.node)
                    || voters.contains(&member.node)
                    || leaders.contains(&member.node)
            });
            targets.extend(chosen.filter_map(|member| self.target(member, expected_rtt)));
        }
        targets
    }

    /// Returns the target for a node, or `None` if the tracker is full.
    fn target(&self, announcement: &Announcement, expected_rtt: Duration) -> Option<PeerTarget> {
        Some(PeerTarget {
            id: self.tracking.add(&announcement.node, &announcement.region)?,
            node: announcement.node.clone(),
            region: announcement.region.clone(),
            base: self.dial_address(announcement),
            workers: announcement.mesh.workers,
            expected_rtt,
        })
    }

    /// Returns the address by which QUIC knows a node. It may be an alias.
    pub(super) fn dial_address(&self, announcement: &Announcement) -> SocketAddr {
        self.dial_only.borrow().address(&announcement.node, self.announced_address(announcement))
    }

    pub(super) fn announced_address(&self, announcement: &Announcement) -> SocketAddr {
        self.settings.dial.get(&announcement.node).copied().unwrap_or(announcement.mesh.base)
    }
}

pub(super) fn expected_rtt(fleet: &Fleet, here: RegionIndex, there: RegionIndex) -> Duration {
    match (fleet.region(here), fleet.region(there)) {
        (Some(here), Some(there)) => mesh::rtt_by_distance(here.coordinates, there.coordinates),
        _ => Duration::ZERO,
    }
}

#[cfg(test)]
mod tests;
