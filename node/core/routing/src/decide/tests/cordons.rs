//! Tests of decisions with cordoned nodes and regions.

use super::*;

fn cordon(snapshot: &mut Snapshot, target: &str) {
    snapshot.cordons = Arc::new(format!("{}{target} cordoned 1", snapshot.cordons).parse().unwrap());
}

pub(super) fn cordon_region(snapshot: &mut Snapshot, position: usize) {
    let target = format!("region {}", snapshot.policy.fleet.regions[position].name);
    cordon(snapshot, &target);
}

#[test]
fn cordoned_region_comes_after_every_tier_and_before_a_refusal() {
    use Verdict::{Chosen, Cordoned, Forbidden, LaterTier};
    let mut snapshot = fleet_with(document("shop", &[&[1], &[3]]), 1);
    cordon_region(&mut snapshot, 1);
    assert_eq!(verdicts(&ask(&snapshot)), [Forbidden, Cordoned, Forbidden, Chosen, Forbidden]);
    set_condition(&mut snapshot, 3, Condition::Unreachable);
    assert_eq!(ask(&snapshot).decision, LOCAL);
    set_condition(&mut snapshot, 3, Condition::Usable);
    cordon_region(&mut snapshot, 3);
    assert_eq!(verdicts(&ask(&snapshot)), [Forbidden, Chosen, Forbidden, LaterTier, Forbidden]);
}

#[test]
fn cordoned_edge_uses_its_backends_while_its_region_is_in_service() {
    let mut snapshot = fleet_with(document("shop", &[&[1, 3]]), 1);
    cordon(&mut snapshot, "node here");
    assert_eq!(ask(&snapshot).decision, LOCAL);
    set_condition(&mut snapshot, 1, Condition::Unreachable);
    assert_eq!(ask(&snapshot).decision, relay(3));
}

#[test]
fn cordoned_peer_is_chosen_only_after_the_others_have_failed() {
    let mut snapshot = fleet_with(document("shop", &[&[3]]), 1);
    let cordoned = peer(9, Condition::Usable);
    cordon(&mut snapshot, &format!("node {}", cordoned.node));
    change_region(&mut snapshot, 3, |region| region.peers.push(cordoned));
    let choose = |tried: &[PeerId]| {
        peers::choose(&snapshot, region(3), &tenant_id("shop"), tried, |peer| 9 - peer.0, 0).unwrap().id
    };
    assert_eq!(choose(&[]), PeerId(3));
    assert_eq!(choose(&[PeerId(3)]), PeerId(9));
}

#[test]
fn node_without_backends_prefers_a_neighbour_unless_that_is_cordoned() {
    let mut snapshot = fleet_with(document("shop", &[&[1, 3]]), 1);
    snapshot.pools = Arc::new(states([Some(Vec::new())]));
    assert_eq!(ask(&snapshot).decision, relay(1));
    cordon(&mut snapshot, &format!("node {}", peer(1, Condition::Usable).node));
    assert_eq!(ask(&snapshot).decision, relay(3));
    set_condition(&mut snapshot, 3, Condition::Unreachable);
    assert_eq!(ask(&snapshot).decision, relay(1));
}

#[test]
fn dial_moves_its_share_of_its_tenant_unless_no_other_region_can_serve() {
    let moved_percent = |tiers: &[&[usize]], dial: &str| {
        let mut snapshot = fleet_with(document("shop", tiers), 1);
        let text = format!("graticule-cordons 1\ndial {} {dial} 1 0", snapshot.policy.fleet.regions[1].name);
        snapshot.dials = Arc::new(text.parse::<Cordons>().unwrap().dials().positions(1));
        let headers = Headers::new();
        let requests = (0..10_000).map(|random| Request { random, ..request("shop.example", &headers) });
        let moved = requests.filter(|request| decide(&snapshot, request).decision != LOCAL).count() / 100;
        assert_eq!(usize::from(ask(&snapshot).rationale.candidates[1].dial_percent), moved);
        moved
    };
    assert_eq!(moved_percent(&[&[1, 3]], "* * 1 0 25"), 25);
    assert_eq!(moved_percent(&[&[1], &[3]], "shop * 1 0 60"), 60);
    assert_eq!(moved_percent(&[&[1, 3]], "blog * 1 0 60"), 0);
    assert_eq!(moved_percent(&[&[1, 3]], "shop earlier-life 1 0 60"), 0);
    assert_eq!(moved_percent(&[&[1]], "* * 1 0 100"), 0);
}
