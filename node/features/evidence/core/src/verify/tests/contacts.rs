//! Nodes whose clocks no peer confirms. `de-1` excludes the USA at 2:10, and the American nodes learn of it at 4:00.

use super::changes::{ANY, EU, applied, served};
use super::*;
use crate::Sighting;

/// Each record is written as its start and its end in minutes, its ending, and the nodes that it has seen.
pub(super) type Records<'r> = &'r [(u64, u64, Ending, &'r [&'r str])];

const ALL: &[&str] = &["de-1", "us-1", "us-2"];
const AMERICAN: &[&str] = &["us-1", "us-2"];
const RETURNED: (u64, u64, Ending, &[&str]) = (240, 300, Ending::Continued, ALL);

/// Makes nodes and reports. The name `us-1/2` stands for a machine that replaces `us-1` under the same name.
pub(super) struct Scene {
    pub(super) ca: Ca,
    pub(super) tenant: Subject,
    pub(super) release: &'static str,
}

impl Scene {
    pub(super) fn new() -> Self {
        Self { ca: Ca::new("ca", ALWAYS), tenant: subject("acme"), release: "0.6.0" }
    }

    /// Returns the node with these records. It has each row in the record of its minute.
    pub(super) fn node(&self, name: &str, records: Records<'_>, rows: &[(u64, Activity)]) -> Node {
        let own = sighting(name);
        let mut node = Node::new(&self.ca, &own.node);
        if own.run > node.run {
            node.lose_disk();
        }
        let precision = Some(Precision { rewinds: true, ..Precision::default() });
        for &(start, end, ending, seen) in records {
            let mut activity = Activity::default();
            for (_, row) in rows.iter().filter(|(minute, _)| (start..end).contains(minute)) {
                activity.merge(row.clone());
            }
            let (start_s, end_s, release) = (time_s(start), time_s(end), self.release.to_owned());
            let usual = node.hour(0, seen.iter().copied().map(sighting));
            let facts = Facts { start_s, end_s, signed_s: end_s, ending, release, precision, ..usual };
            node.seal(facts, &[(self.tenant.clone(), activity)]);
        }
        node
    }

    pub(super) fn report(&self, nodes: &[Node], minutes: Range<u64>) -> Report {
        let period = Period { from: time_s(minutes.start), to: time_s(minutes.end) };
        let parts = nodes.iter().filter_map(|node| node.part(&self.tenant, period)).collect();
        Report::new(self.tenant.clone(), period, parts, Vec::new())
    }

    pub(super) fn verify(&self, report: &Report) -> Audit {
        let demand = Demand { tenant: Some(self.tenant.id.clone()), ..Demand::default() };
        verify(report, &self.ca.authorities(), &[], &demand)
    }
}

fn sighting(name: &str) -> Sighting {
    let (node, run) = name.split_once('/').unwrap_or((name, "1"));
    Sighting { node: node.to_owned(), run: run.parse().unwrap() }
}

pub(super) fn time_s(minute: u64) -> u64 {
    JANUARY_S + 60 * minute
}

/// Returns the nodes with outdated rules, if `us-1` has served a request at this minute. `us-2` has the same records.
fn doubted(american: Records<'_>, served_at: u64, span: Range<u64>) -> Vec<String> {
    let scene = Scene::new();
    let rules_at = |minute, residency, version| (minute, applied(residency, version, time_s(minute)));
    let german: Vec<_> = (0..5).map(|hour| (60 * hour, 60 * hour + 60, Ending::Continued, ALL)).collect();
    let rows = [rules_at(0, ANY, 1), rules_at(240, EU, 2), (served_at, served(time_s(served_at)))];
    let nodes = [
        scene.node("de-1", &german, &[rules_at(0, ANY, 1), rules_at(130, EU, 2)]),
        scene.node("us-1", american, &rows),
        scene.node("us-2", american, &rows[..2]),
    ];
    let audit = scene.verify(&scene.report(&nodes, 60 * span.start..60 * span.end));
    let outdated = audit.findings.into_iter().filter(|finding| finding.kind == FindingKind::OutdatedRules);
    outdated.filter_map(|finding| finding.node).collect()
}

#[test]
fn request_before_an_orderly_stop_is_confirmed() {
    for span in [0..2, 0..5] {
        assert!(doubted(&[(0, 60, Ending::Stop, ALL), RETURNED], 59, span).is_empty());
    }
}

#[test]
fn run_without_the_other_nodes_confirms_nothing_even_if_it_has_a_peer() {
    for seen in [&[][..], AMERICAN] {
        let records = [(0, 60, Ending::Stop, ALL), (60, 61, Ending::Stop, seen), RETURNED];
        assert_eq!(doubted(&records, 60, 0..5), ["us-1"]);
        assert_eq!(doubted(&records, 60, 0..2), ["us-1"], "the request may belong to a later report");
        assert!(doubted(&records, 59, 0..5).is_empty());
    }
}

#[test]
fn time_before_a_node_notices_the_loss_of_its_peers_is_not_confirmed() {
    let records = [(0, 30, Ending::Continued, ALL), (30, 31, Ending::Stop, AMERICAN), RETURNED];
    assert_eq!(doubted(&records, 29, 0..5), ["us-1"]);
    assert!(doubted(&records, 28, 0..5).is_empty());
}

#[test]
fn contact_before_the_change_confirms_all_earlier_time() {
    let records = [(0, 60, Ending::Stop, AMERICAN), (60, 120, Ending::Stop, ALL), RETURNED];
    assert!(doubted(&records, 30, 0..5).is_empty());
}

#[test]
fn slow_clock_does_not_vouch_for_itself_by_showing_the_change_first() {
    let scene = Scene::new();
    let rows = [(0, applied(ANY, 1, at(0))), (35, served(time_s(35))), (40, applied(EU, 2, time_s(40)))];
    let alone = [(0, 30, Ending::Stop, &["de-1"][..]), (30, 60, Ending::Stop, &[][..])];
    let german = [(0, 30, Ending::Continued, &["us-1"][..]), (30, 120, Ending::Stop, &[][..])];
    let us = scene.node("us-1", &alone, &rows);
    let de = scene.node("de-1", &german, &[rows[0].clone(), (90, applied(EU, 2, time_s(90)))]);
    assert_eq!(kinds(&scene.verify(&scene.report(&[de, us], 0..120))), [FindingKind::OutdatedRules]);
}

#[test]
fn only_node_of_a_fleet_needs_no_peer() {
    let scene = Scene::new();
    let rows = [(0, applied(ANY, 1, at(0))), (9, served(time_s(9))), (30, applied(EU, 2, time_s(30)))];
    let us =
        scene.node("us-1", &[(0, 10, Ending::Stop, &[][..]), (30, 60, Ending::Continued, &[][..])], &rows);
    assert_consistent(&scene.verify(&scene.report(&[us], 0..60)));
}
