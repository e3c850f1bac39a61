//! Selects the node of the chosen region to which the edge relays a request.

use graticule_node_atomics::PeerId;
use graticule_node_base::RegionIndex;
use graticule_node_mesh::mesh::{Condition, PeerState, RegionState, TenantLookup};
use graticule_node_policy::policy::TenantId;

use super::{Snapshot, two_choices};

/// Returns a node of `region` that can serve `tenant`: of two drawn at random, the one with fewer of
/// this node's requests in flight. A cordoned node is returned only if no other one is left, and an unconfirmed one
/// only if no confirmed one is in service.
///
/// Excludes the nodes in `tried`, where this request has already failed. `random` is uniform over all
/// values. Returns `None` if no node is left; the region then counts as tried.
pub fn choose<'r>(
    snapshot: &'r Snapshot,
    region: RegionIndex,
    tenant: &TenantId,
    tried: &[PeerId],
    in_flight: impl Fn(PeerId) -> u32,
    random: u32,
) -> Option<&'r PeerState> {
    let tenant_lookup = TenantLookup::new(tenant);
    let peers = &snapshot.mesh.region(region)?.peers;
    let able = peers.iter().filter(|peer| peer.can_serve(&tenant_lookup) && !tried.contains(&peer.id));
    let in_service = able.clone().filter(|peer| !snapshot.is_cordoned(&peer.node, region));
    let chosen = if snapshot.cordons.cordoned_count() > 0 && in_service.clone().next().is_some() {
        two_choices::pick(in_service.clone(), |peer| in_flight(peer.id), random)?
    } else {
        two_choices::pick(able, |peer| in_flight(peer.id), random)?
    };
    if !chosen.is_unconfirmed {
        return Some(chosen);
    }
    let confirmed = in_service.filter(|peer| !peer.is_unconfirmed);
    two_choices::pick(confirmed, |peer| in_flight(peer.id), random).or(Some(chosen))
}

/// Returns a node of `region` that responds and is not in `tried`, whatever the state of its backends.
pub fn live<'r>(region: &'r RegionState, tried: &[PeerId]) -> Option<&'r PeerState> {
    region.peers.iter().find(|peer| peer.condition == Condition::Usable && !tried.contains(&peer.id))
}

#[cfg(test)]
mod tests {
    use graticule_node_mesh::mesh::Condition;
    use graticule_node_mesh::mesh::testing::{exceptions, peer};
    use graticule_node_policy::policy::testing::{policy, region, tenant_id};
    use proptest::prelude::*;

    use super::*;

    fn with_peers(peers: Vec<PeerState>) -> Snapshot {
        let mut snapshot = crate::decide::testing::snapshot(policy(2, Vec::new()), 0);
        std::sync::Arc::make_mut(&mut snapshot.mesh).regions[1].peers = peers;
        snapshot
    }

    #[test]
    fn region_without_able_nodes_returns_none() {
        let mut excepted = peer(3, Condition::Usable);
        excepted.exceptions = exceptions(&["shop"]);
        let peers = vec![
            peer(0, Condition::Suspect),
            peer(1, Condition::Draining),
            peer(2, Condition::Unreachable),
            excepted,
        ];
        let snapshot = with_peers(peers);
        assert_eq!(choose(&snapshot, region(1), &tenant_id("shop"), &[], |_| 0, 0), None);
        let other = choose(&snapshot, region(1), &tenant_id("other"), &[], |_| 0, 0);
        assert_eq!(other.map(|peer| peer.id), Some(PeerId(3)));
    }

    #[test]
    fn node_with_fewer_requests_in_flight_is_chosen() {
        let snapshot = with_peers(vec![peer(0, Condition::Usable), peer(1, Condition::Usable)]);
        for random in [0, u32::MAX / 3, u32::MAX] {
            let chosen = choose(&snapshot, region(1), &tenant_id("shop"), &[], |peer| 1 - peer.0, random);
            assert_eq!(chosen.map(|peer| peer.id), Some(PeerId(1)));
        }
    }

    proptest! {
        #[test]
        fn unconfirmed_node_is_chosen_only_if_no_confirmed_one_is_left(random: u32) {
            let peers = (0..6).map(|id| PeerState { is_unconfirmed: id != 4, ..peer(id, Condition::Usable) });
            let snapshot = with_peers(peers.collect());
            let chosen = |tried| choose(&snapshot, region(1), &tenant_id("shop"), tried, |_| 0, random);
            prop_assert_eq!(chosen(&[]).map(|peer| peer.id), Some(PeerId(4)));
            prop_assert!(chosen(&[PeerId(4)]).is_some());
        }

        #[test]
        fn failed_node_is_never_chosen_again(tried in proptest::collection::vec(0u32..6, 0..6), random: u32) {
            let snapshot = with_peers((0..6).map(|id| peer(id, Condition::Usable)).collect());
            let tried: Vec<_> = tried.into_iter().map(PeerId).collect();
            let chosen = choose(&snapshot, region(1), &tenant_id("shop"), &tried, |_| 0, random);
            prop_assert!(chosen.is_some_and(|peer| !tried.contains(&peer.id)));
        }
    }
}
