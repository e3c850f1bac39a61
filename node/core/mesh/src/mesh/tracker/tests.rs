//! Tests the tracker with all of its parts.

use graticule_node_policy::policy::testing::{fleet, region, tenant_id};
use proptest::prelude::*;

use super::*;
use crate::mesh::{Condition, Cost, ExceptionsDigest, Report, TenantLookup};

fn at(millis: u64) -> Moment {
    Moment::from_millis(millis)
}

fn name(text: &str) -> NodeName {
    text.parse().unwrap()
}

fn region_name(at: usize) -> RegionName {
    format!("r{at:03}").parse().unwrap()
}

fn report(load: f32) -> Report {
    Report {
        load,
        draining: false,
        fleet_version: 1,
        policy_digest: [0; 32],
        exceptions: ExceptionsDigest::NONE,
    }
}

/// The immediate answer of a peer to probe `received_seq`.
fn answer(received_seq: u64, report: Report) -> Probe {
    Probe {
        seq: received_seq,
        received_seq,
        at_once: true,
        wants_answer: false,
        deaf: false,
        may_rest: false,
        report,
    }
}

/// A tracker in region 0 of three.
fn tracker() -> Tracker {
    Tracker::new(&region_name(0), &fleet(3), at(0))
}

/// Adds and connects a node that answers one probe after `rtt` milliseconds.
fn add(tracker: &mut Tracker, node: &str, region: usize, rtt: u64, load: f32) -> PeerId {
    let id = tracker.add(&name(node), &region_name(region)).unwrap();
    tracker.connected(id, at(0));
    tracker.probe_sent(id, 1, at(1));
    tracker.received(id, &answer(1, report(load)), at(1 + rtt));
    id
}

fn events(tracker: &mut Tracker) -> Vec<MeshEvent> {
    std::iter::from_fn(|| tracker.poll_event()).collect()
}

fn cost(state: &MeshState, at: usize) -> Cost {
    state.region(region(at)).unwrap().cost
}

#[test]
fn initial_costs_follow_from_distance() {
    let mut tracker = tracker();
    let state = tracker.poll_state().unwrap();
    // A degree on the equator is 111.2 km: 1.113 ms for the round trip in optical fiber.
    assert_eq!(cost(&state, 0), Cost(0));
    assert!(cost(&state, 1).0.abs_diff(1_113) <= 1 && cost(&state, 2).0.abs_diff(2_225) <= 2);
    assert_eq!(state.prefer(region(2), region(1), 0), region(1));
}

#[test]
fn requests_wait_for_the_peers_of_a_node_that_has_just_started() {
    let mut tracker = tracker();
    tracker.add(&name("a"), &region_name(1)).unwrap();
    tracker.handle_timeout(at(100), Duration::ZERO);
    assert_eq!(tracker.poll_state().unwrap().regions[1].peers[0].awaited_until, Some(at(8_000)));
}

#[test]
fn region_has_lowest_rtt_and_mean_load_of_its_nodes() {
    let mut tracker = tracker();
    add(&mut tracker, "b", 1, 30, 0.9);
    add(&mut tracker, "a", 1, 20, 1.0);
    let leaving = add(&mut tracker, "c", 1, 40, 0.0);
    tracker.probe_sent(leaving, 2, at(50));
    tracker.received(leaving, &answer(2, Report { draining: true, ..report(0.0) }), at(90));
    tracker.handle_timeout(at(100), Duration::ZERO);
    let state = tracker.poll_state().unwrap();
    let region = &state.regions[1];
    assert!((region.load - 0.95).abs() < 1e-6, "draining nodes do not count");
    assert!(region.cost.0.abs_diff(70_000) <= 1);
    let names: Vec<_> = region.peers.iter().map(|peer| peer.node.as_str()).collect();
    assert_eq!(names, ["a", "b", "c"]);
}

#[test]
fn own_load_counts_towards_own_region() {
    let mut tracker = tracker();
    add(&mut tracker, "a", 0, 30, 0.5);
    tracker.set_own_load(1.5);
    tracker.handle_timeout(at(100), Duration::ZERO);
    let state = tracker.poll_state().unwrap();
    assert!((state.regions[0].load - 1.0).abs() < 1e-6);
    assert!(cost(&state, 0).0.abs_diff(62_500) <= 1, "only load has a cost: {:?}", cost(&state, 0));
}

#[test]
fn rtt_of_disconnected_node_is_ignored_if_another_is_connected() {
    let mut tracker = tracker();
    let near = add(&mut tracker, "near", 1, 5, 0.0);
    add(&mut tracker, "far", 1, 50, 0.0);
    tracker.disconnected(near, at(60));
    tracker.handle_timeout(at(100), Duration::ZERO);
    assert_eq!(cost(&tracker.poll_state().unwrap(), 1), Cost(50_000));
}

#[test]
fn suspicion_is_published_and_reported_at_its_deadline() {
    let mut tracker = tracker();
    let id = add(&mut tracker, "a", 1, 20, 0.0);
    tracker.probe_sent(id, 2, at(101));
    let mut now = at(101);
    while tracker.peer(id).unwrap().condition() == Condition::Usable {
        now = tracker.poll_timeout().unwrap();
        assert!(now <= at(500), "a dead peer is noticed");
        tracker.handle_timeout(now, Duration::ZERO);
    }
    // Its last probe arrived at 21 ms, and the next one may take max(250 ms, 3 x 20 ms) - 10 ms - 10 ms.
    assert_eq!(now, at(251));
    let state = tracker.poll_state().unwrap();
    assert_eq!(state.regions[1].peers[0].condition, Condition::Suspect);
    let after = Duration::from_millis(230);
    let connected = MeshEvent::PeerConnected { node: name("a") };
    let suspected = MeshEvent::PeerSuspected { node: name("a"), after };
    let reached = MeshEvent::RegionReached { region: region_name(1) };
    assert_eq!(events(&mut tracker), [connected, suspected, reached], "a suspected peer may still respond");
    tracker.received(id, &answer(2, report(0.0)), at(300));
    assert_eq!(events(&mut tracker), [MeshEvent::PeerTrusted { node: name("a") }]);
    assert_eq!(tracker.poll_state().unwrap().regions[1].peers[0].condition, Condition::Usable);
}

#[test]
fn refused_tenant_is_not_sent_to_peer_for_a_second() {
    let mut tracker = tracker();
    let id = add(&mut tracker, "a", 1, 20, 0.0);
    let shop = tenant_id("shop");
    let can_serve =
        |tracker: &Tracker| tracker.state().regions[1].peers[0].can_serve(&TenantLookup::new(&shop));
    tracker.poll_state();
    assert!(can_serve(&tracker));
    tracker.refused(id, &shop, at(50));
    assert!(tracker.poll_state().is_some());
    assert!(!can_serve(&tracker));
    tracker.received(id, &answer(1, report(0.0)), at(1_040));
    tracker.handle_timeout(at(1_049), Duration::ZERO);
    tracker.poll_state();
    assert!(!can_serve(&tracker));
    tracker.handle_timeout(at(1_050), Duration::ZERO);
    tracker.poll_state();
    assert!(can_serve(&tracker));
}

#[test]
fn peer_ids_are_stable_and_not_reused_soon() {
    let mut tracker = tracker();
    let a = tracker.add(&name("a"), &region_name(1)).unwrap();
    assert_eq!(tracker.add(&name("a"), &region_name(1)), Some(a));
    tracker.remove(a);
    let b = tracker.add(&name("b"), &region_name(1)).unwrap();
    let moved = tracker.add(&name("b"), &region_name(2)).unwrap();
    assert!(a != b && b != moved && a != moved);
    let state = tracker.poll_state().unwrap();
    assert!(state.regions[1].peers.is_empty());
    assert_eq!(state.regions[2].peers[0].id, moved);
}

#[test]
fn number_of_peers_is_limited() {
    let mut tracker = tracker();
    let added =
        (0..PEERS_MAX + 5).filter_map(|at| tracker.add(&name(&format!("n{at}")), &region_name(1))).count();
    assert_eq!(added, PEERS_MAX as usize);
}

#[test]
fn peer_ids_stay_small_and_are_reused_late() {
    let mut tracker = tracker();
    let mut recent = VecDeque::new();
    for at in 0..3 * PEERS_MAX {
        let id = tracker.add(&name(&format!("n{at}")), &region_name(1)).unwrap();
        assert!(id.0 < PEERS_MAX, "tables indexed by id have no entry for {id:?}");
        assert!(!recent.contains(&id), "events of the previous {id:?} may be pending");
        recent.push_back(id);
        if recent.len() > 1_000 {
            recent.pop_front();
        }
        if at >= 100 {
            let gone = tracker.find(&name(&format!("n{}", at - 100))).unwrap().0;
            tracker.remove(gone);
        }
    }
}

#[test]
fn new_fleet_renumbers_regions_and_keeps_their_state() {
    let mut tracker = tracker();
    add(&mut tracker, "a", 2, 40, 0.0);
    tracker.handle_timeout(at(100), Duration::ZERO);
    let mut smaller = fleet(3);
    smaller.regions.remove(1);
    tracker.set_fleet(&smaller, at(150));
    let state = tracker.poll_state().unwrap();
    assert_eq!(state.regions.len(), 2);
    assert_eq!((cost(&state, 0), cost(&state, 1)), (Cost(0), Cost(40_000)));
    assert_eq!(state.regions[1].peers.len(), 1);
    assert_eq!(state.prefer(region(0), region(1), 0), region(0));

    smaller.regions.remove(1);
    tracker.set_fleet(&smaller, at(160));
    assert_eq!(tracker.poll_state().unwrap().regions.len(), 1, "the node is kept until its region returns");
    tracker.set_fleet(&fleet(3), at(170));
    assert_eq!(tracker.poll_state().unwrap().regions[2].peers.len(), 1);
}

#[test]
fn all_regions_are_distant_if_own_region_is_unknown() {
    let mut tracker = Tracker::new(&"nowhere".parse().unwrap(), &fleet(2), at(0));
    assert!(tracker.poll_state().unwrap().regions.iter().all(|region| region.cost == Cost(500_000)));
}

#[test]
fn state_is_returned_once_per_change() {
    let mut tracker = tracker();
    assert!(tracker.poll_state().is_some());
    assert!(tracker.poll_state().is_none());
    let id = add(&mut tracker, "a", 1, 20, 0.0);
    assert!(tracker.poll_state().is_some());
    tracker.probe_sent(id, 2, at(50));
    assert!(tracker.poll_state().is_none(), "sending a probe changes nothing");
}

#[test]
fn events_of_unknown_peers_are_ignored() {
    let mut tracker = tracker();
    tracker.poll_state();
    let stranger = PeerId(77);
    tracker.connected(stranger, at(1));
    tracker.received(stranger, &answer(1, report(1.0)), at(2));
    tracker.refused(stranger, &tenant_id("a"), at(3));
    tracker.remove(stranger);
    assert!(tracker.poll_state().is_none() && events(&mut tracker).is_empty());
}

proptest! {
    #[test]
    fn handled_timeouts_are_over_for_any_input(
        inputs in proptest::collection::vec((0u8..9, 0u32..6, 0u64..400), 0..200)
    ) {
        let mut tracker = tracker();
        let mut now = 0;
        for (input, peer, wait) in inputs {
            now += wait;
            let id = PeerId(peer);
            let moment = at(now);
            match input {
                0 | 1 => { tracker.add(&name(&format!("n{peer}")), &region_name(peer as usize % 4)); }
                2 => tracker.connected(id, moment),
                3 => tracker.disconnected(id, moment),
                4 => tracker.probe_sent(id, wait, moment),
                5 => tracker.received(id, &answer(wait, report(wait as f32 / 200.0)), moment),
                6 => tracker.refused(id, &tenant_id("shop"), moment),
                7 => tracker.request_timed_out(id, at(now.saturating_sub(wait)), moment),
                _ => tracker.set_fleet(&fleet(1 + peer as usize), moment),
            }
            tracker.handle_timeout(moment, Duration::ZERO);
            prop_assert!(tracker.poll_timeout().is_some_and(|next| next > moment));
            if let Some(state) = tracker.poll_state() {
                for region in &state.regions {
                    prop_assert!(region.peers.is_sorted_by(|a, b| a.node < b.node));
                    prop_assert!(region.load.is_finite());
                }
            }
        }
    }
}

#[test]
fn region_events_follow_first_and_last_reachable_node() {
    let mut tracker = tracker();
    let regions = |tracker: &mut Tracker| {
        tracker.poll_state();
        let region = |event| match event {
            MeshEvent::RegionReached { region } => Some(format!("+{region}")),
            MeshEvent::RegionLost { region } => Some(format!("-{region}")),
            _ => None,
        };
        events(tracker).into_iter().filter_map(region).collect::<Vec<_>>().join(" ")
    };
    add(&mut tracker, "here", 0, 1, 0.0);
    let a = add(&mut tracker, "a", 1, 10, 0.0);
    let b = add(&mut tracker, "b", 1, 10, 0.0);
    assert_eq!(regions(&mut tracker), "+r001", "the node's own region gets no event");
    tracker.disconnected(a, at(50));
    assert_eq!(regions(&mut tracker), "");
    tracker.disconnected(b, at(50));
    assert_eq!(regions(&mut tracker), "-r001");
    tracker.connected(a, at(60));
    assert_eq!(regions(&mut tracker), "+r001");
    tracker.remove(a);
    assert_eq!(regions(&mut tracker), "-r001", "removing the last tracked node loses the region");
}

/// Returns a sparing tracker with five resting peers in each of the regions 1 and 2.
fn with_resting_peers() -> (Tracker, [Vec<PeerId>; 2]) {
    let mut tracker = tracker();
    let ids = [1, 2].map(|region| {
        (0..5)
            .map(|number| add(&mut tracker, &format!("n{region}-{number}"), region, 10, 0.0))
            .collect::<Vec<_>>()
    });
    tracker.set_sparing(true, at(20));
    for id in ids.iter().flatten() {
        tracker.received(*id, &answer(1, report(0.0)), at(30));
    }
    assert!(ids.iter().flatten().all(|id| tracker.peer(*id).unwrap().is_resting()));
    (tracker, ids)
}

fn needed_count(tracker: &Tracker, ids: &[PeerId]) -> usize {
    ids.iter().filter(|id| tracker.peer(**id).unwrap().is_needed()).count()
}

#[test]
fn used_region_and_two_peers_of_the_next_are_needed_for_half_a_minute() {
    let (mut tracker, [used, next]) = with_resting_peers();
    assert!(!tracker.take_woken());
    tracker.used(used[3], PeerUse::Current, at(1_000));
    tracker.used(next[0], PeerUse::Next, at(1_000));
    assert!(tracker.take_woken() && !tracker.take_woken());
    assert_eq!([&used, &next].map(|ids| needed_count(&tracker, ids)), [5, 2]);
    tracker.handle_timeout(at(30_900), Duration::ZERO);
    assert_eq!(needed_count(&tracker, &used), 5);
    let state = tracker.poll_state().unwrap();
    assert_eq!(state.regions[1].peers[0].unused_for, Duration::from_millis(29_900));
    tracker.handle_timeout(at(31_000), Duration::ZERO);
    assert_eq!([&used, &next].map(|ids| needed_count(&tracker, ids)), [0, 0]);
}

#[test]
fn next_region_is_checked_as_a_whole_if_its_probed_peers_fail() {
    let (mut tracker, [_, next]) = with_resting_peers();
    tracker.used(next[0], PeerUse::Next, at(1_000));
    let suspects = |tracker: &mut Tracker, now| {
        tracker.handle_timeout(at(now), Duration::ZERO);
        next.iter().filter(|id| tracker.peer(**id).unwrap().condition() == Condition::Suspect).count()
    };
    assert_eq!([1_250, 1_500].map(|now| suspects(&mut tracker, now)), [2, 5]);
}

#[test]
fn all_peers_are_needed_again_if_the_fleet_becomes_small() {
    let (mut tracker, ids) = with_resting_peers();
    tracker.set_sparing(false, at(1_000));
    assert!(tracker.take_woken());
    assert_eq!(needed_count(&tracker, &ids.concat()), 10);
    assert_eq!(tracker.poll_state().unwrap().regions[1].peers[0].unused_for, Duration::ZERO);
}
