//! Events that may lie anywhere between two contacts of their node. All times are in minutes.

use super::changes::{ANY, EU, applied, row, served};
use super::contacts::{Records, Scene, time_s};
use super::*;
use crate::Ending::{Continued, Stop};

const BOTH: &[&str] = &["de-1", "us-1"];
const ALONE: &[&str] = &[];
/// The beginning of February.
const FEB: u64 = 31 * 24 * 60;
/// A run that a clock which is behind has dated across the end of January.
const ACROSS_MIDNIGHT: Records<'static> = &[(FEB - 62, FEB, Continued, ALONE), (FEB, FEB + 1, Stop, ALONE)];

fn rules_at(minute: u64, residency: &str, version: u64) -> (u64, Activity) {
    (minute, applied(residency, version, time_s(minute)))
}

fn served_at(minute: u64) -> (u64, Activity) {
    (minute, served(time_s(minute)))
}

/// Returns the statement at the beginning of February that a node has had the first rules since this minute.
fn restated(since: u64) -> (u64, Activity) {
    (FEB, applied(ANY, 1, time_s(since)))
}

/// Checks that the only findings are that the times of these nodes are not confirmed.
#[track_caller]
fn assert_doubted(audit: &Audit, nodes: &[&str]) {
    let found: Vec<_> = audit.findings.iter().map(|found| (found.kind, found.node.as_deref())).collect();
    let expected: Vec<_> = nodes.iter().map(|node| (FindingKind::OutdatedRules, Some(*node))).collect();
    assert_eq!(found, expected, "{audit}");
}

/// Returns nodes of which `us-1` stops in order at 22:58 on the last day of January, and is back at 1:00. It has the
/// records `away` in between.
fn around_midnight(
    scene: &Scene,
    away: Records<'_>,
    de: &[(u64, Activity)],
    us: &[(u64, Activity)],
) -> [Node; 2] {
    let back = (FEB + 60, FEB + 120, Continued, BOTH);
    let german = [
        (FEB - 120, FEB - 60, Continued, BOTH),
        (FEB - 60, FEB, Continued, ALONE),
        (FEB, FEB + 60, Continued, ALONE),
        back,
    ];
    let american = [&[(FEB - 120, FEB - 62, Stop, BOTH)][..], away, &[back][..]].concat();
    [scene.node("de-1", &german, de), scene.node("us-1", &american, us)]
}

/// Like [`around_midnight`], if `de-1` excludes the USA at 0:10.
fn moved_in_february(scene: &Scene, away: Records<'_>) -> [Node; 2] {
    let de = [restated(FEB - 120), rules_at(FEB + 10, EU, 2)];
    let us = [served_at(FEB - 62), restated(FEB - 62), rules_at(FEB + 60, EU, 2)];
    around_midnight(scene, away, &de, &us)
}

/// Returns the audit of three hours in which `de-1` excludes the USA at 0:40. `us-1` stops at 0:28 and is back at 2:00.
/// It has the records `away` in between, and `de-1` sees it then if it sees `de-1`.
fn audit_of_absence(away: Records<'_>, de: &[(u64, Activity)], us: &[(u64, Activity)]) -> Audit {
    let scene = Scene::new();
    let back = (120, 180, Continued, BOTH);
    let german = [(0, 30, Continued, BOTH), (30, 120, Continued, away[0].3), back];
    let american = [&[(0, 28, Stop, BOTH)][..], away, &[back][..]].concat();
    let nodes = [
        scene.node("de-1", &german, &[&[rules_at(0, ANY, 1), rules_at(40, EU, 2)][..], de].concat()),
        scene.node("us-1", &american, &[&[rules_at(0, ANY, 1)][..], us].concat()),
    ];
    scene.verify(&scene.report(&nodes, 0..180))
}

#[test]
fn slow_clock_cannot_hide_requests_in_the_month_before() {
    for away in [ACROSS_MIDNIGHT, &[(FEB - 62, FEB - 61, Stop, ALONE)][..]] {
        let scene = Scene::new();
        let nodes = moved_in_february(&scene, away);
        assert_doubted(&scene.verify(&scene.report(&nodes, FEB..FEB + 120)), &["us-1"]);
    }
}

#[test]
fn records_of_an_earlier_release_keep_their_verdict() {
    let scene = Scene { release: "0.5.0", ..Scene::new() };
    let nodes = moved_in_february(&scene, ACROSS_MIDNIGHT);
    assert_consistent(&scene.verify(&scene.report(&nodes, FEB..FEB + 120)));
}

#[test]
fn orderly_stop_before_the_month_is_confirmed_by_the_peers_that_the_report_shows() {
    let scene = Scene::new();
    let nodes = moved_in_february(&scene, &[]);
    assert_consistent(&scene.verify(&scene.report(&nodes, FEB..FEB + 120)));
    let mut report = scene.report(&nodes, FEB..FEB + 60);
    assert_consistent(&scene.verify(&report));
    report.parts[1].seen.clear();
    assert_doubted(&scene.verify(&report), &["us-1"]);
}

#[test]
fn fast_clock_cannot_move_requests_into_the_next_month() {
    let audit_with = |end, ending| {
        let scene = Scene::new();
        let away = [(FEB + 20, end, ending, ALONE)];
        let nodes = around_midnight(&scene, &away, &[restated(FEB - 120)], &[served_at(FEB + 25)]);
        scene.verify(&scene.report(&nodes, FEB..FEB + 120))
    };
    assert_doubted(&audit_with(FEB + 30, Stop), &["us-1"]);
    // This run meets a peer, and finds its clock right.
    assert_consistent(&audit_with(FEB + 60, Continued));
}

#[test]
fn slow_clock_cannot_hide_the_earlier_owner_of_an_id() {
    let scene = Scene { tenant: Subject { life: "second".to_owned(), ..subject("acme") }, ..Scene::new() };
    let nodes =
        around_midnight(&scene, ACROSS_MIDNIGHT, &[rules_at(FEB + 10, ANY, 1)], &[restated(FEB - 30)]);
    assert_eq!(scene.verify(&scene.report(&nodes, FEB..FEB + 120)).verdict, Verdict::Incomplete);
}

#[test]
fn own_change_excuses_a_node_only_if_a_peer_confirms_its_time() {
    let open = (29, row(ANY, 1, time_s(29), Event::Continued));
    for us in [[served_at(29), rules_at(35, ANY, 3)], [open, rules_at(30, EU, 2)]] {
        assert_doubted(&audit_of_absence(&[(28, 60, Stop, ALONE)], &[], &us), &["us-1"]);
        assert_consistent(&audit_of_absence(&[(28, 60, Stop, BOTH)], &[], &us));
    }
    // A request after the node's own rollback follows it by any clock.
    assert_consistent(&audit_of_absence(
        &[(28, 60, Stop, ALONE)],
        &[],
        &[rules_at(35, ANY, 3), served_at(45)],
    ));
}

#[test]
fn fast_clock_cannot_move_requests_behind_a_rollback() {
    let audit_with =
        |seen| audit_of_absence(&[(80, 90, Stop, seen)], &[rules_at(70, ANY, 3)], &[served_at(85)]);
    assert_doubted(&audit_with(ALONE), &["us-1"]);
    assert_consistent(&audit_with(BOTH));
}

#[test]
fn clock_that_jumps_back_cannot_move_requests_before_a_change() {
    let audit = audit_of_absence(&[(50, 60, Continued, ALONE), (29, 31, Stop, ALONE)], &[], &[served_at(30)]);
    assert_eq!(audit.verdict, Verdict::Incomplete);
    assert!(kinds(&audit).contains(&FindingKind::OutdatedRules), "{audit}");
}

#[test]
fn contact_with_a_replaced_machine_is_none_with_its_successor() {
    const OLD: &[&str] = &["de-1", "us-1", "us-2"];
    const CUT_OFF: &[&str] = &["us-1", "us-2"];
    const REST: &[&str] = &["de-1", "us-1/2"];
    const NEW: &[&str] = &["de-1", "us-1/2", "us-2"];
    let scene = Scene::new();
    let (apart, back) = ((30, 120, Continued, REST), (120, 180, Continued, NEW));
    let american = [(0, 28, Stop, OLD), (28, 35, Stop, CUT_OFF), back];
    let nodes = [
        scene.node(
            "de-1",
            &[(0, 30, Continued, OLD), apart, back],
            &[rules_at(0, ANY, 1), rules_at(40, EU, 2)],
        ),
        scene.node("us-1", &american[..2], &[]),
        scene.node("us-1/2", &[apart, back], &[]),
        scene.node("us-2", &american, &[served_at(30)]),
    ];
    assert_doubted(&scene.verify(&scene.report(&nodes, 0..180)), &["us-2"]);
}
