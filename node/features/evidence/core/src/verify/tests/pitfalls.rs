//! What happens to nodes: restarts, crashes, full and lost disks, backups, and wrong clocks.

use super::*;
use crate::Missing;

#[test]
fn orderly_restart_is_no_gap() {
    let mut fleet = Fleet::after(1);
    fleet.hour_of_de(1, |facts| facts.ending = Ending::Stop);
    fleet.hour_of_us(1, &[]);
    fleet.us.seal(fleet.us.hour(2, []), &[]);
    fleet.de.run += 1;
    fleet.run(3..4);
    assert_consistent(&fleet.verify(&fleet.report(0..4)));
}

#[test]
fn nodes_may_join_and_leave_in_order() {
    let mut fleet = Fleet::after(0);
    for hour in 0..3 {
        let seen = (hour == 1).then(|| fleet.us.sighting());
        fleet.hour_of_de(hour, |facts| facts.seen = seen.into_iter().collect());
    }
    fleet.us.seal(Facts { ending: Ending::Stop, ..fleet.us.hour(1, [fleet.de.sighting()]) }, &[]);
    assert_consistent(&fleet.verify(&fleet.report(0..3)));
}

#[test]
fn crash_is_a_gap_for_its_time_only_however_short() {
    for lost_s in [0, 600] {
        let mut fleet = Fleet::after(1);
        let saved_s = at(1) + 100;
        fleet.hour_of_de(1, |facts| (facts.end_s, facts.ending) = (saved_s, Ending::Crash));
        fleet.de.run += 1;
        fleet.hour_of_de(1, |facts| facts.start_s = saved_s + lost_s);
        fleet.hour_of_us(1, &[]);
        fleet.run(2..3);
        let audit = fleet.verify(&fleet.report(0..3));
        assert_only(&audit, FindingKind::Crash, "de-1", Period { from: saved_s, to: saved_s + lost_s });
        assert_eq!((audit.verdict, count(&audit, "de", "served")), (Verdict::Incomplete, 40));
        assert_consistent(&fleet.verify(&fleet.report(0..1)));
        assert_consistent(&fleet.verify(&fleet.report(2..3)));
    }
}

#[test]
fn crashed_node_that_has_not_returned_is_a_gap() {
    let mut fleet = Fleet::after(1);
    fleet.hour_of_de(1, |facts| facts.seen.clear());
    let audit = fleet.verify(&fleet.report(0..2));
    assert_only(&audit, FindingKind::MissingRecords, "us-1", hours(1..2));
    assert!(!audit.to_string().contains("saw nothing"), "{audit}");
}

#[test]
fn full_disk_is_a_gap_whether_or_not_the_node_could_sign() {
    let mut fleet = Fleet::after(1);
    for hour in 1..3 {
        fleet.hour_of_de(hour, |facts| facts.lossy = true);
        fleet.hour_of_us(hour, &[]);
    }
    assert_only(&fleet.verify(&fleet.report(0..3)), FindingKind::LostCounts, "de-1", hours(1..3));
    fleet.hour_of_us(3, &[]);
    fleet.run(4..5);
    assert_only(&fleet.verify(&fleet.report(3..5)), FindingKind::Crash, "de-1", hours(3..4));
}

#[test]
fn lost_disk_is_a_gap_and_no_fork() {
    let mut fleet = Fleet::after(2);
    let checkpoint = fleet.checkpoint();
    fleet.us.lose_disk();
    fleet.run(2..4);
    assert_only(&fleet.verify(&fleet.report(0..4)), FindingKind::MissingNode, "us-1", hours(0..2));
    let checkpoints = [checkpoint];
    assert_eq!(kinds(&fleet.verify_with(&fleet.report(0..4), &checkpoints)), [FindingKind::MissingNode]);
    assert_consistent(&fleet.verify_with(&fleet.report(2..4), &checkpoints));
}

#[test]
fn loss_of_all_disks_is_a_gap() {
    let mut fleet = Fleet::after(2);
    fleet.de.lose_disk();
    fleet.us.lose_disk();
    fleet.run(2..3);
    let audit = fleet.verify(&fleet.report(0..3));
    assert_eq!((kinds(&audit), audit.findings[0].period()), (vec![FindingKind::Uncovered], hours(0..2)));
}

#[test]
fn node_that_has_not_answered_is_a_gap() {
    let fleet = Fleet::after(1);
    let mut report = fleet.report(0..1);
    report.missing.push(Missing { node: "fr-1".to_owned(), reason: "it is down".to_owned() });
    assert_only(&fleet.verify(&report), FindingKind::MissingNode, "fr-1", hours(0..1));
}

#[test]
fn restored_backup_is_a_fork_however_long_its_chain_has_become() {
    let mut fleet = Fleet::after(1);
    fleet.hour_of_de(1, |facts| facts.ending = Ending::Stop);
    fleet.hour_of_us(1, &[]);
    let backup = fleet.de.clone();
    fleet.de.run = 2;
    fleet.run(2..5);
    let checkpoints = [fleet.checkpoint()];
    fleet.de = backup;
    fleet.de.run = 3;
    for hour in 5..9 {
        fleet.run(hour..hour + 1);
        let report = fleet.report(0..hour + 1);
        let audit = fleet.verify_with(&report, &checkpoints);
        assert_eq!((audit.verdict, audit.findings[0].kind), (Verdict::Altered, FindingKind::Fork), "{audit}");
        assert_eq!(
            kinds(&fleet.verify(&report)),
            [FindingKind::MissingNode],
            "the other node has seen the lost run"
        );
    }
}

#[test]
fn request_that_is_decrypted_outside_is_no_violation_only_if_it_is_refused() {
    use Event::{Answered, Cleartext, Decrypted, Logged, Received, Refused, Relayed, Served};
    let audit_with = |more: &[Event]| {
        let mut fleet = Fleet::after(0);
        fleet.hour_of_de(0, |_| ());
        let counts: Vec<_> =
            [Decrypted, Refused].iter().chain(more).map(|event| (event.clone(), 1)).collect();
        fleet.hour_of_us(0, &counts);
        fleet.verify(&fleet.report(0..1))
    };
    for (more, refused) in [(vec![], 1), (vec![Received, Refused], 2), (vec![Cleartext, Answered], 1)] {
        let audit = audit_with(&more);
        assert_consistent(&audit);
        assert_eq!((count(&audit, "us", "decrypted"), audit.refused[0].count), (1, refused));
    }
    for more in [Decrypted, Received, Cleartext, Answered, Served, Relayed, Logged(crate::Destination::Node)]
    {
        let audit = audit_with(&[more]);
        assert_eq!((audit.verdict, audit.refused.len()), (Verdict::Violated, 0), "{audit}");
    }
}

#[test]
fn by_default_an_outside_node_relays_only_what_has_arrived_unencrypted() {
    use Event::{Cleartext, Decrypted, Refused, Relayed};
    for (counts, verdict, refused) in [
        (vec![(Cleartext, 5), (Relayed, 5)], Verdict::Consistent, 0),
        (vec![(Cleartext, 5), (Relayed, 4), (Decrypted, 2), (Refused, 2)], Verdict::Consistent, 2),
        (vec![(Cleartext, 5), (Relayed, 6), (Decrypted, 2), (Refused, 1)], Verdict::Violated, 0),
        (vec![(Relayed, 1), (Decrypted, 1), (Refused, 1)], Verdict::Violated, 0),
    ] {
        let mut fleet = Fleet { rules: rules("allow = ['set:EU']"), ..Fleet::after(0) };
        fleet.hour_of_de(0, |_| ());
        fleet.hour_of_us(0, &counts);
        let audit = fleet.verify(&fleet.report(0..1));
        let shown: u64 = audit.refused.iter().map(|refusal| refusal.count).sum();
        assert_eq!((audit.verdict, shown), (verdict, refused), "{audit}");
    }
}

#[test]
fn fork_spoils_neither_a_confirmed_period_before_it_nor_one_after_it() {
    let mut fleet = Fleet::after(3);
    let (snapshot, before) = (fleet.de.clone(), fleet.checkpoint());
    fleet.run(3..5);
    let checkpoints = [before, fleet.checkpoint()];
    fleet.de = snapshot;
    fleet.de.run += 1;
    fleet.run(5..8);
    let [earlier, own, later] =
        [0..2, 2..6, 6..8].map(|span| fleet.verify_with(&fleet.report(span), &checkpoints));
    assert_consistent(&earlier);
    assert_eq!((earlier.later_forks.len(), own.findings[0].kind), (1, FindingKind::Fork));
    assert_consistent(&later);
    // Without the earlier checkpoint, the period itself could have been rewritten.
    assert_eq!(kinds(&fleet.verify_with(&fleet.report(0..2), &checkpoints[1..])), [FindingKind::Fork]);
}

#[test]
fn replaced_node_is_a_gap_only_from_a_crash_to_its_successor() {
    for (ending, uncovered_ms) in [(Ending::Stop, 0), (Ending::Continued, 600_000)] {
        let mut fleet = Fleet::after(1);
        fleet.hour_of_de(1, |facts| (facts.end_s, facts.ending) = (at(2) - 600, ending));
        fleet.hour_of_us(1, &[]);
        let old = fleet.de.part(&subject("acme"), hours(0..4));
        fleet.de.lose_disk();
        fleet.run(2..4);
        let mut report = fleet.report(0..4);
        assert_only(&fleet.verify(&report), FindingKind::MissingNode, "de-1", hours(0..2));
        report.parts.extend(old);
        let audit = fleet.verify(&report);
        assert_eq!(audit.coverage.uncovered_ms, uncovered_ms);
        assert_eq!(audit.verdict == Verdict::Consistent, ending == Ending::Stop);
    }
}

#[test]
fn gap_of_a_crash_is_measured_in_milliseconds() {
    let mut fleet = Fleet::after(0);
    let precision = Some(Precision { start_ms: 200, end_ms: 400, rewinds: false });
    fleet.hour_of_de(0, |facts| {
        (facts.end_s, facts.ending, facts.precision) = (at(0) + 9, Ending::Crash, precision);
    });
    fleet.hour_of_de(0, |facts| (facts.start_s, facts.precision) = (at(0) + 10, precision));
    fleet.hour_of_us(0, &[]);
    let Audit { coverage, findings, .. } = fleet.verify(&fleet.report(0..1));
    assert_eq!((coverage.period_ms, coverage.uncovered_ms, coverage.fleet_uncovered_ms), (3_600_000, 800, 0));
    assert_eq!((coverage.nodes[0].uncovered_ms, findings[0].uncovered_ms), (800, Some(800)));
}

#[test]
fn clock_that_steps_back_loses_no_count_and_counts_none_twice() {
    let mut fleet = Fleet::after(3);
    // The clock shows the second and the third hour again.
    fleet.hour_of_de(1, |_| ());
    fleet.hour_of_de(2, |_| ());
    fleet.run(3..4);
    let served = [0..4, 0..3, 3..4].map(|span| {
        let audit = fleet.verify_with(&fleet.report(span), &[fleet.checkpoint()]);
        assert_consistent(&audit);
        count(&audit, "de", "served")
    });
    assert_eq!(served, [60, 30, 30]);
}

#[test]
fn clock_that_jumps_ahead_and_back_cannot_hide_later_events() {
    let mut fleet = Fleet::after(1);
    fleet.hour_of_de(1, |_| ());
    fleet.us.seal(Facts { end_s: at(9_000), ..fleet.us.hour(1, []) }, &[]);
    fleet.hour_of_de(2, |_| ());
    fleet.hour_of_us(2, &[(Event::Served, 1)]);
    assert_only(&fleet.verify(&fleet.report(2..3)), FindingKind::Clock, "us-1", hours(2..3));
}

#[test]
fn report_without_a_month_is_trimmed_to_the_records_but_keeps_a_crash() {
    let mut fleet = Fleet::after(0);
    fleet.run(5..6);
    fleet.hour_of_de(6, |facts| facts.ending = Ending::Stop);
    let trimmed = |fleet: &Fleet| {
        let mut report = fleet.report(0..9);
        report.trim();
        fleet.verify(&report)
    };
    assert_eq!((trimmed(&fleet).verdict, trimmed(&fleet).period), (Verdict::Incomplete, hours(5..9)));
    fleet.us.seal(Facts { ending: Ending::Stop, ..fleet.us.hour(6, []) }, &[]);
    assert_eq!((trimmed(&fleet).verdict, trimmed(&fleet).period), (Verdict::Consistent, hours(5..7)));
}
