//! Preferences between regions, and the condition of regions and peers.

use graticule_node_policy::policy::testing::{region, tenant_id};

use super::*;
use crate::mesh::testing::{exceptions, peer, region_state};

fn state(costs: &[u32]) -> MeshState {
    let regions = costs.iter().map(|cost| region_state(*cost, 0.0, Vec::new())).collect();
    MeshState { regions, preference: Preference::default() }
}

#[test]
fn without_preference_cost_and_then_name_decide() {
    let state = state(&[20, 10, 10]);
    assert_eq!(state.prefer(region(0), region(1), 0), region(1));
    assert_eq!(state.prefer(region(2), region(1), 0), region(1));
    assert_eq!(state.prefer(region(9), region(0), 0), region(0), "unknown regions have the highest cost");
}

#[test]
fn preference_takes_precedence_over_current_cost() {
    let mut machine = PreferenceMachine::default();
    let standing = |cost| RegionMetrics { cost: Cost(cost), load: 0.0, measured: true };
    machine.update(&[standing(10_000), standing(20_000)], graticule_node_atomics::Moment::default());
    let state = MeshState { preference: machine.preference(), ..state(&[20, 10]) };
    assert_eq!(state.prefer(region(0), region(1), 0), region(0));
    assert_eq!(state.prefer(region(1), region(0), u32::MAX), region(0));
}

#[test]
fn region_is_overloaded_from_hard_limit() {
    assert!(!region_state(0, 0.949, Vec::new()).is_overloaded());
    assert!(region_state(0, 0.95, Vec::new()).is_overloaded());
}

#[test]
fn only_usable_peers_serve_and_only_tenants_not_excepted() {
    let mut peer = peer(1, Condition::Usable);
    peer.exceptions = exceptions(&["a"]);
    assert!(
        peer.can_serve(&TenantLookup::new(&tenant_id("b")))
            && !peer.can_serve(&TenantLookup::new(&tenant_id("a")))
    );
    for condition in [Condition::Suspect, Condition::Draining, Condition::Unreachable] {
        peer.condition = condition;
        assert!(!peer.can_serve(&TenantLookup::new(&tenant_id("b"))));
    }
}

#[test]
fn peer_with_truncated_exceptions_can_serve_unlisted_tenants() {
    let mut peer = peer(1, Condition::Usable);
    peer.exceptions = Arc::new(Exceptions { tenants: Vec::new(), many: true }.into());
    assert!(peer.can_serve(&TenantLookup::new(&tenant_id("a"))));
}
