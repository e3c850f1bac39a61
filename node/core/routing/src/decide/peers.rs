//! Selects the node of the chosen region to which the edge relays a request.

use graticule_node_mesh::mesh::{PeerId, PeerState, RegionState, TenantLookup};
use graticule_node_policy::policy::TenantId;

use super::two_choices;

/// Returns a node of `region` that can serve `tenant`: of two drawn at random, the one with fewer of
/// this node's requests in flight.
///
/// Excludes the nodes in `tried`, where this request has already failed. `random` is uniform over all
/// values. Returns `None` if no node is left; the region then counts as tried.
pub fn choose<'r>(
    region: &'r RegionState,
    tenant: &TenantId,
    tried: &[PeerId],
    in_flight: impl Fn(PeerId) -> u32,
    random: u32,
) -> Option<&'r PeerState> {
    let tenant_lookup = TenantLookup::new(tenant);
    let able = region.peers.iter().filter(|peer| peer.can_serve(&tenant_lookup) && !tried.contains(&peer.id));
    two_choices::pick(able, |peer| in_flight(peer.id), random)
}

#[cfg(test)]
mod tests {
    use graticule_node_mesh::mesh::Condition;
    use graticule_node_mesh::mesh::testing::{exceptions, peer, region_state};
    use graticule_node_policy::policy::testing::tenant_id;
    use proptest::prelude::*;

    use super::*;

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
        let region = region_state(10, 0.0, peers);
        assert_eq!(choose(&region, &tenant_id("shop"), &[], |_| 0, 0), None);
        let other = choose(&region, &tenant_id("other"), &[], |_| 0, 0);
        assert_eq!(other.map(|peer| peer.id), Some(PeerId(3)));
    }

    #[test]
    fn node_with_fewer_requests_in_flight_is_chosen() {
        let region = region_state(10, 0.0, vec![peer(0, Condition::Usable), peer(1, Condition::Usable)]);
        for random in [0, u32::MAX / 3, u32::MAX] {
            let chosen = choose(&region, &tenant_id("shop"), &[], |peer| 1 - peer.0, random);
            assert_eq!(chosen.map(|peer| peer.id), Some(PeerId(1)));
        }
    }

    proptest! {
        #[test]
        fn failed_node_is_never_chosen_again(tried in proptest::collection::vec(0u32..6, 0..6), random: u32) {
            let region = region_state(10, 0.0, (0..6).map(|id| peer(id, Condition::Usable)).collect());
            let tried: Vec<_> = tried.into_iter().map(PeerId).collect();
            let chosen = choose(&region, &tenant_id("shop"), &tried, |_| 0, random);
            prop_assert!(chosen.is_some_and(|peer| !tried.contains(&peer.id)));
        }
    }
}
