//! Tests which changes of the shared state are published.

use graticule_node_atomics::{Moment, PeerId};
use graticule_node_link::testing::{policy, run};
use graticule_node_policy::policy::TenantId;

use super::peer_reports::REFUSALS_MAX;
use super::*;
use crate::testing::{snapshot, target};

fn shared() -> (NodeState, Refusals) {
    NodeState::new(snapshot(policy(&[]), ("node-1", "eu"), &[]), 2)
}

#[test]
fn only_replaced_snapshot_is_newer() {
    let (shared, _refusals) = shared();
    let mut published = shared.published();
    let known = shared.snapshot();
    let mut number = 0;
    assert!(shared.snapshot_if_newer(&mut number).is_none());
    assert!(!published.has_changed().unwrap());
    shared.update(|snapshot| snapshot.here.node = "other".parse().unwrap());
    let newer = shared.snapshot_if_newer(&mut number).unwrap();
    assert!(shared.snapshot_if_newer(&mut number).is_none());
    assert_eq!((newer.here.node.as_str(), known.here.node.as_str()), ("other", "node-1"));
    assert!(published.has_changed().unwrap());
    published.mark_unchanged();
}

#[test]
fn unchanged_targets_are_not_published() {
    let (shared, _refusals) = shared();
    let mut targets = shared.peers.targets();
    let some = || vec![target(0, "edge-1", "us", "192.0.2.1:1".parse().unwrap())];
    shared.peers.retarget(some());
    assert!(targets.has_changed().unwrap());
    assert_eq!(**targets.borrow_and_update(), some());
    shared.peers.retarget(some());
    assert!(!targets.has_changed().unwrap());
    shared.peers.retarget(Vec::new());
    assert!(targets.has_changed().unwrap());
}

#[test]
fn suspect_is_reported_once() {
    run(async {
        let (shared, _refusals) = shared();
        shared.peers.suspect(PeerId(3), Moment::from_micros(5));
        shared.peers.suspect(PeerId(3), Moment::from_micros(9));
        shared.peers.suspected().await;
        let suspects = shared.peers.take_suspects();
        assert_eq!(suspects.len(), 1);
        assert_eq!(suspects[0].0, PeerId(3));
        assert!(shared.peers.take_suspects().is_empty());
        shared.peers.suspect(PeerId(PEERS_MAX as u32 + 1), Moment::from_micros(1));
        assert!(shared.peers.take_suspects().is_empty(), "an id beyond the limit is ignored");
    });
}

#[test]
fn queue_of_refusals_is_bounded_and_never_blocks() {
    let (shared, mut refusals) = shared();
    let tenant: TenantId = "acme".parse().unwrap();
    for peer in 0..=REFUSALS_MAX as u32 {
        shared.peers.refused(PeerId(peer), &tenant);
    }
    let mut met = 0;
    while let Ok((peer, _)) = refusals.try_recv() {
        assert_eq!(peer, PeerId(met));
        met += 1;
    }
    assert_eq!(met as usize, REFUSALS_MAX);
}

#[test]
fn only_a_starting_node_is_unready_without_the_list_of_a_denying_feed() {
    let (shared, _refusals) = shared();
    let reasons_in = |stage| {
        shared.update(|snapshot| Arc::make_mut(&mut snapshot.feeds).stage = stage);
        shared.unready_reasons().map(|reason| reason.to_string()).collect::<Vec<_>>()
    };
    assert!(reasons_in(FeedStage::Starting).is_empty());
    let mut denying = policy(&[]);
    denying.deny_feeds.insert("drop".parse().unwrap());
    shared.update(|snapshot| snapshot.policy = Arc::new(denying));
    assert_eq!(reasons_in(FeedStage::Starting), ["feed-missing"]);
    assert!(reasons_in(FeedStage::Overdue).is_empty());
    assert!(reasons_in(FeedStage::Running).is_empty());
}

#[test]
fn node_that_awaits_its_tenants_is_not_ready() {
    let (shared, _refusals) = shared();
    shared.update(|snapshot| snapshot.policy = Arc::new(policy(&[])));
    assert!(shared.is_ready(), "a fleet may have no tenants");
    shared.readiness.may_lack_tenants.store(true, Ordering::Relaxed);
    assert_eq!(shared.unready_reasons().collect::<Vec<_>>(), [Unready::TenantsMissing]);
}

#[test]
fn check_can_exclude_a_drain_that_a_signal_has_begun() {
    let (shared, _refusals) = shared();
    let probe = Some("exclude=cordoned&exclude=terminating");
    shared.drain.begin();
    assert!(!shared.passes_check(probe), "an operator has drained it");
    shared.readiness.is_terminating.store(true, Ordering::Relaxed);
    assert!(shared.passes_check(probe));
    assert!(!shared.passes_check(None));
    shared.readiness.joining.send_replace(true);
    assert!(!shared.passes_check(probe));
}
