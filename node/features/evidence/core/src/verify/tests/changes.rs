//! Rules that change while `us-1` does not learn of it. `de-1` has no requests, and only states its rules.

use super::*;
use crate::stamp::Documents;
use crate::{Applied, Clients, Forbidden, Key, KeyChange, Rule, Stamp};

pub(super) const ANY: &str = "allow = ['any']";
pub(super) const EU: &str = "allow = ['set:EU']\nreceive = 'allowed'";
const GENERAL: Rule = Rule { table: 0, clients: Clients::Other };
/// Ten minutes into January.
const CHANGE_S: u64 = JANUARY_S + 600;
const LATE_S: u64 = CHANGE_S + GRACE_S;

fn stamped(rules: &Rules, stamp: &Stamp, event: Event) -> Activity {
    let rule = if matches!(event, Event::Key(_) | Event::Applied(_)) { Rule::CONNECTION } else { GENERAL };
    let mut activity = Activity::default();
    activity.add(rules, stamp, rule, event, 1);
    activity
}

pub(super) fn row(residency: &str, version: u64, time_s: u64, event: Event) -> Activity {
    stamped(&rules(residency), &stamp(version, time_s, time_s), event)
}

fn since(time_s: u64) -> Event {
    Event::Applied(Applied { since_ms: time_s * 1_000 })
}

pub(super) fn applied(residency: &str, version: u64, since_s: u64) -> Activity {
    row(residency, version, since_s.max(at(0)), since(since_s))
}

pub(super) fn served(time_s: u64) -> Activity {
    row(ANY, 1, time_s, Event::Served)
}

fn key(residency: &str, version: u64, time_s: u64, change: KeyChange) -> Activity {
    row(residency, version, time_s, Event::Key(Key { change, host: "a.example".to_owned(), shared: false }))
}

impl Fleet {
    fn hour_with(&mut self, hour: u64, de: &[Activity], us: &[Activity]) {
        let seen = [self.de.sighting(), self.us.sighting()];
        for (node, rows) in [(&mut self.de, de), (&mut self.us, us)] {
            let mut activity = Activity::default();
            for row in rows {
                activity.merge(row.clone());
            }
            node.seal(precise(node.hour(hour, seen.clone())), &[(subject("acme"), activity)]);
        }
    }
}

fn audit_of(de: &[Activity], us: &[Activity]) -> Audit {
    let mut fleet = Fleet::after(0);
    fleet.hour_with(0, de, us);
    fleet.verify(&fleet.report(0..1))
}

fn after_move(us: &[Activity]) -> Audit {
    audit_of(&[applied(ANY, 1, at(0)), applied(EU, 2, CHANGE_S)], us)
}

#[test]
fn old_rules_may_be_followed_only_within_the_grace_period() {
    assert_consistent(&after_move(&[served(at(0)), served(LATE_S - 1)]));
    let audit = after_move(&[served(at(0)), served(LATE_S)]);
    assert_only(&audit, FindingKind::Violation, "us-1", Period { from: LATE_S, to: LATE_S });
    assert_eq!(audit.timeline[1].took_ms, None);
    let forbidden = |time_s| served(time_s).forbidden_by(&rules(EU), "us", CHANGE_S * 1_000).count();
    assert_eq!([LATE_S - 1, LATE_S].map(forbidden), [0, 1]);
}

#[test]
fn only_the_late_requests_count_as_forbidden() {
    let mut fleet = Fleet::after(0);
    let in_time = [served(at(0)), served(at(0) + 1), served(at(0) + 2)];
    fleet.hour_with(0, &[applied(ANY, 1, at(0))], &in_time);
    fleet.hour_with(
        1,
        &[applied(EU, 2, at(1) + 600)],
        &[served(at(1)), served(at(1) + 1), served(at(2) - 1)],
    );
    fleet.hour_with(2, &[], &[served(at(2)), served(at(2) + 1)]);
    let audit = fleet.verify(&fleet.report(0..3));
    let us = audit.regions.iter().find(|summary| summary.region == "us").unwrap();
    assert_eq!(us.forbidden["served"], Forbidden { min: 3, max: 5 });
    assert!(audit.to_string().contains("8 (3 to 5 forbidden)"), "{audit}");
}

#[test]
fn default_of_receive_binds_a_node_from_its_upgrade() {
    let default = rules("allow = ['set:EU']");
    let mut earlier = serde_json::to_value(&default).unwrap();
    earlier["tables"][0]["receive"] = "any".into();
    let earlier: Rules = serde_json::from_value(earlier).unwrap();
    let under = |rules: &Rules, time_s, event| stamped(rules, &stamp(1, time_s, time_s), event);
    let key = |change| Event::Key(Key { change, host: "a.example".to_owned(), shared: false });
    let before = [under(&earlier, at(0), key(KeyChange::Held)), under(&earlier, LATE_S, Event::Decrypted)];
    // The first node is upgraded, and then the tenant's document changes.
    let de = [1, 2].map(|version| stamped(&default, &stamp(version, CHANGE_S, CHANGE_S), since(CHANGE_S)));
    assert_consistent(&audit_of(&de, &before));

    let upgrade = [(1, KeyChange::Held), (5, KeyChange::Deleted)];
    let upgrade = upgrade.map(|(after_s, change)| under(&default, LATE_S + after_s, key(change)));
    let upgraded = [&before[..], &upgrade[..]].concat();
    assert_consistent(&audit_of(&de[..1], &upgraded));
    for (rules, event) in [(&default, Event::Decrypted), (&earlier, Event::Served)] {
        assert_eq!(audit_of(&de, &[under(rules, LATE_S, event)]).verdict, Verdict::Violated);
    }
}

#[test]
fn idle_node_may_be_late_and_the_timeline_says_how_late() {
    let audit = after_move(&[applied(ANY, 1, at(0)), applied(EU, 3, CHANGE_S + 900)]);
    assert_consistent(&audit);
    let changes: Vec<_> = audit.timeline.iter().map(|change| (change.published_ms, change.took_ms)).collect();
    assert_eq!(changes, [(at(0) * 1_000, Some(0)), (CHANGE_S * 1_000, Some(900_000))]);
    assert!(audit.regions.iter().all(|region| region.saw_nothing != region.nodes.is_empty()));
}

#[test]
fn change_before_a_jump_of_the_clocks_has_no_exact_time() {
    let mut fleet = Fleet::after(0);
    fleet.hour_with(0, &[applied(ANY, 1, at(0))], &[applied(ANY, 1, at(0))]);
    fleet.hour_with(1, &[applied(EU, 2, at(1))], &[served(at(1))]);
    fleet.hour_with(3, &[row(EU, 2, at(3), Event::Served)], &[applied(EU, 2, at(3))]);
    assert!(!fleet.verify(&fleet.report(0..4)).timeline[1].is_exact);
}

#[test]
fn node_that_is_suspended_during_a_change_is_late() {
    let mut fleet = Fleet::after(0);
    fleet.hour_with(0, &[applied(ANY, 1, at(0))], &[applied(ANY, 1, at(0))]);
    fleet.de.seal(precise(fleet.de.hour(1, [])), &[(subject("acme"), applied(EU, 2, at(2) - 900))]);
    fleet.hour_with(2, &[row(EU, 2, at(2), Event::Served)], &[applied(EU, 2, at(2))]);
    let audit = fleet.verify(&fleet.report(0..3));
    assert_eq!((audit.timeline[1].is_exact, audit.timeline[1].took_ms), (true, Some(900_000)));
}

#[test]
fn neither_a_new_month_nor_a_start_with_old_documents_renews_the_grace_period() {
    let audit = audit_of(&[applied(EU, 2, at(0) - 900)], &[applied(ANY, 1, at(0)), served(at(0))]);
    assert_eq!((audit.verdict, audit.timeline.len()), (Verdict::Violated, 1));
}

#[test]
fn newer_plan_or_fleet_binds_even_a_node_with_a_newer_tenant() {
    for (fleet, plan, plan_version, verdict) in [
        (2, "basic", 1, Verdict::Violated),
        (1, "basic", 2, Verdict::Violated),
        (1, "other", 2, Verdict::Consistent),
    ] {
        let (mut of_de, mut of_us) = (stamp(1, CHANGE_S, CHANGE_S), stamp(2, LATE_S, LATE_S));
        of_de.revision.documents = Some(Documents { fleet, plan: plan.to_owned(), plan_version });
        of_us.revision.documents = Some(Documents { fleet: 1, plan: "basic".to_owned(), plan_version: 1 });
        let audit = audit_of(
            &[stamped(&rules(EU), &of_de, since(CHANGE_S))],
            &[stamped(&rules(ANY), &of_us, Event::Served)],
        );
        assert_eq!(audit.verdict, verdict, "{audit}");
    }
}

#[test]
fn rollback_excuses_only_what_follows_it() {
    let de = [applied(EU, 2, CHANGE_S), applied(ANY, 3, LATE_S + 60)];
    assert_consistent(&audit_of(&de, &[served(LATE_S + 60)]));
    assert_eq!(kinds(&audit_of(&de, &[served(LATE_S), served(LATE_S + 60)])), [FindingKind::Violation]);
    assert_eq!(kinds(&audit_of(&de, &[served(at(0)), served(LATE_S + 60)])), [FindingKind::OutdatedRules]);
    let quick = [applied(EU, 2, CHANGE_S), applied(ANY, 3, CHANGE_S + 30)];
    assert_consistent(&audit_of(&quick, &[served(at(0)), served(LATE_S + 60)]));
}

#[test]
fn what_the_rows_cannot_decide_is_a_gap() {
    let by_client =
        rules("allow = ['any']\nunknown = 'refuse'\nclient = [{ when = ['set:EU'], allow = ['set:EU'] }]");
    let mut with_route = serde_json::to_value(rules(EU)).unwrap();
    with_route["tables"][0]["path"] = "/private".into();
    let general = serde_json::to_value(rules(ANY)).unwrap()["tables"][0].take();
    with_route["tables"].as_array_mut().unwrap().insert(0, general);
    for (newer, version) in [(by_client, 2), (serde_json::from_value(with_route).unwrap(), 2), (rules(EU), 1)]
    {
        let de = [stamped(&newer, &stamp(version, CHANGE_S, CHANGE_S), since(CHANGE_S))];
        assert_eq!(kinds(&audit_of(&de, &[served(at(0)), served(LATE_S)])), [FindingKind::OutdatedRules]);
    }
    let open = row(ANY, 1, LATE_S, Event::Continued);
    assert_consistent(&after_move(&[open.clone(), applied(EU, 2, CHANGE_S)]));
    assert_eq!(kinds(&after_move(&[open])), [FindingKind::OutdatedRules]);
}

#[test]
fn key_is_held_until_it_is_deleted() {
    let held = || key(ANY, 1, at(0), KeyChange::Held);
    assert_consistent(&after_move(&[held(), key(ANY, 1, LATE_S - 1, KeyChange::Deleted)]));
    assert_eq!(after_move(&[held(), key(ANY, 1, LATE_S + 1, KeyChange::Deleted)]).verdict, Verdict::Violated);
    assert_eq!(after_move(&[held()]).verdict, Verdict::Violated);
}

#[test]
fn stated_time_of_a_key_includes_the_records_that_do_not_repeat_it() {
    for change in [KeyChange::Held, KeyChange::Arrived] {
        for (last, end_s) in [(vec![], at(3)), (vec![key(EU, 1, at(2) + 9, KeyChange::Deleted)], at(2) + 9)] {
            let mut fleet = Fleet::after(0);
            fleet.hour_with(0, &[], &[key(EU, 1, at(0), change)]);
            fleet.hour_with(1, &[], &[]);
            fleet.hour_with(2, &[], &last);
            let audit = fleet.verify(&fleet.report(0..3));
            let forbidden = audit.recipients.iter().find(|recipient| !recipient.permitted).unwrap();
            assert_eq!((forbidden.period.from, forbidden.period.to), (at(0), end_s), "{audit}");
            assert_eq!(kinds(&audit), [FindingKind::Violation]);
            assert_eq!((audit.findings[0].from, audit.findings[0].to), (at(0), end_s));
        }
    }
}

#[test]
fn node_that_was_down_during_a_move_may_delete_the_key_after_its_start() {
    let found = |residency, version, kept_s| {
        [
            key(residency, version, LATE_S, KeyChange::Held),
            key(residency, version, LATE_S + kept_s, KeyChange::Deleted),
        ]
    };
    for (residency, version) in [(ANY, 1), (EU, 2)] {
        assert_consistent(&after_move(&found(residency, version, 5)));
        assert_eq!(after_move(&found(residency, version, GRACE_S)).verdict, Verdict::Violated);
    }
    assert_eq!(audit_of(&[], &found(EU, 2, 5)).verdict, Verdict::Violated, "it was never permitted");
}

#[test]
fn author_cannot_leave_out_a_change() {
    let mut fleet = Fleet::after(0);
    fleet.hour_with(0, &[applied(EU, 2, CHANGE_S)], &[]);
    fleet.hour_with(1, &[row(EU, 2, at(2) - 1, Event::Served)], &[served(at(1))]);
    let changes: [(fn(&mut Report), _); 6] = [
        (|report| report.parts.reverse(), Verdict::Violated),
        (|report| drop(report.parts.remove(0)), Verdict::Incomplete),
        (|report| drop(report.parts[0].records.remove(0)), Verdict::Incomplete),
        (|report| report.parts[0].records[0].proof.as_mut().unwrap().opening = None, Verdict::Incomplete),
        (|report| report.period.from = at(1), Verdict::Incomplete),
        (|report| report.parts[1].records[1].record.timing = None, Verdict::Altered),
    ];
    for (change, verdict) in changes {
        let mut report = fleet.report(0..2);
        change(&mut report);
        let audit = fleet.verify(&report);
        assert_eq!(audit.verdict, verdict, "{audit}");
    }
}

#[test]
fn row_of_version_1_is_late_if_its_whole_record_is() {
    let mut fleet = Fleet::after(0);
    for hour in 0..3 {
        fleet.de.seal(fleet.de.hour(hour, []), &[(subject("acme"), row(EU, 2, 0, Event::Served))]);
        fleet.us.seal(fleet.us.hour(hour, []), &[(subject("acme"), served(0))]);
    }
    assert_only(&fleet.verify(&fleet.report(0..3)), FindingKind::Violation, "us-1", hours(2..3));
}

#[test]
fn proxy_is_a_gap_if_the_rules_say_where_to_decrypt() {
    for (residency, expected) in [(ANY, vec![]), (EU, vec![FindingKind::Proxy])] {
        let audit = audit_of(&[row(residency, 1, at(0), Event::Proxied)], &[]);
        assert_eq!((kinds(&audit), audit.proxied, audit.coverage.uncovered_ms), (expected, 1, 0));
    }
}

#[test]
fn later_tenant_must_be_named_only_in_the_period_in_which_it_got_the_id() {
    let second = Subject { life: "second".to_owned(), ..subject("acme") };
    let demand = Demand { tenant: Some("acme".to_owned()), ..Demand::default() };
    for (since_s, expected) in [(at(0) - 1, vec![]), (CHANGE_S, vec![FindingKind::UnknownTenant])] {
        let mut fleet = Fleet::after(0);
        fleet.de.seal(precise(fleet.de.hour(0, [])), &[(second.clone(), applied(EU, 1, since_s))]);
        assert_eq!(kinds(&fleet.demand(&fleet.report_of(&second, hours(0..1)), &demand)), expected);
    }
}

#[test]
fn versions_that_begin_again_neither_accuse_nor_excuse() {
    let renumbered =
        |old, new| vec![applied(old, 9, at(0)), applied(old, 1, at(0) + 60), applied(new, 2, CHANGE_S)];
    let serving = |rows: &[Activity], version| [rows, &[row(ANY, version, LATE_S, Event::Served)]].concat();
    let widened = renumbered(EU, ANY);
    let audit = audit_of(&widened, &serving(&widened, 2));
    assert_eq!((kinds(&audit), audit.timeline.len()), (vec![FindingKind::OutdatedRules], 2));
    let narrowed = renumbered(ANY, EU);
    assert_eq!(kinds(&audit_of(&narrowed, &serving(&narrowed[..2], 1))), [FindingKind::Violation]);
    assert_eq!(kinds(&audit_of(&narrowed, &serving(&narrowed[..1], 9))), [FindingKind::OutdatedRules]);
    // One node alone does not renumber the fleet's documents.
    assert_eq!(kinds(&audit_of(&widened[..1], &serving(&widened, 2))), [FindingKind::Violation]);
}
