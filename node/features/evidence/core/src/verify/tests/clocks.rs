//! Chains that a wrong clock has dated, and that were set back.

use super::*;

impl Fleet {
    /// Lets `us-1` run for an hour that it takes for the hour `stated`.
    fn stating(&mut self, hour: u64, stated: u64, ending: Ending, counts: &[(Event, u64)]) {
        self.hour_of_de(hour, |_| ());
        let precision = Some(Precision { rewinds: true, ..Precision::default() });
        let tenants = [self.of_acme(counts)];
        self.us.seal(Facts { ending, precision, ..self.us.hour(stated, [self.de.sighting()]) }, &tenants);
        self.us.run += u64::from(ending == Ending::Stop);
    }
}

/// Returns a fleet whose `us-1` has started with a clock that is ahead, and has taken the third hour for another.
fn started_ahead(stated: u64) -> Fleet {
    let mut fleet = Fleet::after(1);
    fleet.stating(1, 1, Ending::Stop, &[]);
    fleet.stating(2, stated, Ending::Continued, &[]);
    fleet
}

#[test]
fn chain_that_stays_ahead_is_a_gap_even_after_another_start() {
    let mut fleet = started_ahead(900);
    fleet.us.run += 1;
    fleet.run(3..5);
    assert_only(&fleet.verify(&fleet.report(4..5)), FindingKind::MissingNode, "us-1", hours(4..5));
}

#[test]
fn rewound_chain_has_a_gap_for_the_wrong_time_only() {
    for stated in [6, 900] {
        let mut fleet = started_ahead(stated);
        let ahead = fleet.checkpoint();
        fleet.stating(3, 3, Ending::Continued, &[]);
        fleet.run(4..8);
        let checkpoints = [ahead, fleet.checkpoint()];
        let audit = |span| fleet.verify_with(&fleet.report(span), &checkpoints);
        assert_only(&audit(0..8), FindingKind::Clock, "us-1", hours(2..3));
        assert_consistent(&audit(0..2));
        assert_consistent(&audit(4..8));
    }
}

#[test]
fn no_choice_of_records_hides_what_follows_a_rewind() {
    let mut fleet = started_ahead(900);
    fleet.stating(3, 3, Ending::Continued, &[(Event::Served, 1)]);
    fleet.run(4..6);
    let whole = fleet.report(0..5);
    assert_eq!(fleet.verify(&whole).verdict, Verdict::Violated);
    for choice in 0..64 {
        let mut report = whole.clone();
        report.parts[1].records.retain(|own| (choice >> own.record.sequence) & 1 == 1);
        assert_ne!(fleet.verify(&report).verdict, Verdict::Consistent, "{choice:b}");
    }
}

#[test]
fn rewind_by_a_clock_that_is_behind_hides_nothing_before_it() {
    let mut fleet = Fleet::after(4);
    fleet.stating(4, 4, Ending::Stop, &[(Event::Served, 1)]);
    fleet.stating(5, 0, Ending::Stop, &[]);
    fleet.run(6..7);
    let mut report = fleet.report(3..7);
    assert_eq!(fleet.verify(&report).verdict, Verdict::Violated);
    report.parts[1].records.retain(|own| own.record.epoch() == 1);
    assert!(kinds(&fleet.verify(&report)).contains(&FindingKind::Clock));
}

#[test]
fn stop_by_a_clock_behind_the_chain_does_not_vouch_for_the_time_after_it() {
    let mut fleet = Fleet::after(2);
    fleet.us.seal(precise(Facts { ending: Ending::Stop, ..fleet.us.hour(0, []) }), &[]);
    fleet.hour_of_de(2, |facts| facts.seen.clear());
    fleet.run(3..4);
    assert_only(&fleet.verify(&fleet.report(0..4)), FindingKind::Clock, "us-1", hours(2..3));
}
