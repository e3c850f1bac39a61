//! Metrics of other nodes and regions, as this node sees them.

use graticule_gossip_core::{MemberState, View};
use graticule_node_mesh::detour::DetourCause;
use graticule_node_mesh::mesh::{Condition, TunnelStatus};
use graticule_node_routing::decide::Snapshot;

use super::Exposition;

/// Adds the metric families of nodes, regions and tunnels.
pub fn write_mesh(snapshot: &Snapshot, view: &View, tunnels: &[TunnelStatus], page: &mut Exposition) {
    page.gauges("graticule_node_info", "1; the labels have the name of this node and its region.");
    if let Some(region) = snapshot.policy.fleet.region(snapshot.here.region) {
        page.sample(&[("node", snapshot.here.node.as_str()), ("region", region.name.as_str())], 1.0);
    }
    page.gauges("graticule_nodes", "Nodes that gossip knows, including this one, by state.");
    for state in MemberState::ALL {
        let count = view.members.values().filter(|member| member.state() == state).count();
        page.sample(&[("state", state.into_str())], count as f64);
    }
    regions(snapshot, page);
    page.gauges("graticule_peer_rtt_seconds", "Lowest round-trip time to a peer in 10 s.");
    for tunnel in tunnels {
        if let Some(rtt) = tunnel.rtt {
            let labels = [("peer", tunnel.node.as_str()), ("region", tunnel.region.as_str())];
            page.sample(&labels, rtt.as_secs_f64());
        }
    }
    page.gauges(
        "graticule_peer_detoured",
        "1 if the tunnels to a peer avoid a faulty path through a third node.",
    );
    for tunnel in tunnels {
        let labels = [("peer", tunnel.node.as_str()), ("region", tunnel.region.as_str())];
        let avoids_fault = tunnel.detour.as_ref().is_some_and(|detour| detour.cause != DetourCause::DialOnly);
        page.sample(&labels, f64::from(avoids_fault));
    }
}

fn regions(snapshot: &Snapshot, page: &mut Exposition) {
    let known = || snapshot.policy.fleet.regions.iter().zip(&snapshot.mesh.regions);
    page.gauges("graticule_peers", "Other nodes that this one keeps tunnels to, by condition.");
    for (region, seen) in known() {
        for (label, condition) in CONDITIONS {
            let count = seen.peers.iter().filter(|peer| peer.condition == condition).count();
            page.sample(&[("region", region.name.as_str()), ("condition", label)], count as f64);
        }
    }
    page.gauges(
        "graticule_region_cost_seconds",
        "Cost of routing to a region: round-trip time and a penalty for load.",
    );
    for (region, seen) in known() {
        page.sample(&[("region", region.name.as_str())], f64::from(seen.cost.0) / 1e6);
    }
    page.gauges("graticule_region_load", "Load of a region, from 0 to 1 at its limit.");
    for (region, seen) in known() {
        page.sample(&[("region", region.name.as_str())], f64::from(seen.load));
    }
}

const CONDITIONS: [(&str, Condition); 4] = [
    ("usable", Condition::Usable),
    ("suspect", Condition::Suspect),
    ("draining", Condition::Draining),
    ("unreachable", Condition::Unreachable),
];

#[cfg(test)]
mod tests {
    use graticule_gossip_core::{Announcement, Generation, Member, MeshAddress};
    use graticule_node_policy::policy::testing::policy;
    use graticule_node_routing::decide::testing::snapshot;

    use super::*;

    fn member(node: &str, alive: bool, draining: bool) -> Member {
        let mesh = MeshAddress { base: "192.0.2.1:7400".parse().unwrap(), workers: 1 };
        let own = Announcement::new(node.parse().unwrap(), "eu".parse().unwrap(), Generation(1), mesh);
        Member { announcement: Announcement { draining, ..own }, alive }
    }

    #[test]
    fn drained_node_is_counted_as_left_and_not_as_dead() {
        let members = [("a", true, false), ("b", true, true), ("c", false, true), ("d", false, true)];
        let members = members.map(|(name, alive, draining)| member(name, alive, draining));
        let members = members.into_iter().map(|member| (member.announcement.node.clone(), member)).collect();
        let snapshot = snapshot(policy(1, Vec::new()), 0);
        let mut page = Exposition::default();
        write_mesh(&snapshot, &View { members }, &[], &mut page);
        let text = page.text();
        for (state, count) in [("alive", 1), ("draining", 1), ("left", 2), ("dead", 0)] {
            let sample = format!("graticule_nodes{{state=\"{state}\"}} {count}\n");
            assert!(text.contains(&sample), "{sample} in {text}");
        }
        assert!(text.contains("graticule_node_info{node=\"here\",region=\"r000\"} 1\n"), "{text}");
    }
}
