//! What the author of a report can try, who has all records and keys of positions, but no key of a node or a CA.

use super::*;
use crate::part::Proof;

/// Returns a fleet in which `us-1` has served a request in the second of three hours.
fn with_violation() -> Fleet {
    let mut fleet = Fleet::after(1);
    fleet.hour_of_de(1, |_| ());
    fleet.hour_of_us(1, &[(Event::Served, 1)]);
    fleet.run(2..3);
    fleet
}

fn proof_of_violation(report: &mut Report) -> &mut Proof {
    report.parts[1].records[1].proof.as_mut().unwrap()
}

#[test]
fn changed_count_or_event_is_altered() {
    let fleet = with_violation();
    let changes: [fn(&mut Proof); 3] = [
        |proof| proof.opening.as_mut().unwrap().rows[0].count = 0,
        |proof| proof.opening.as_mut().unwrap().rows[0].event = Event::Refused,
        |proof| proof.opening.as_mut().unwrap().rows.clear(),
    ];
    for change in changes {
        let mut report = fleet.report(0..3);
        change(proof_of_violation(&mut report));
        assert_only(&fleet.verify(&report), FindingKind::Altered, "us-1", hours(1..2));
    }
}

#[test]
fn replaced_rules_are_altered() {
    let fleet = with_violation();
    let mut report = fleet.report(0..3);
    report.parts[1].rules = vec![rules("allow = ['any']")];
    assert_only(&fleet.verify(&report), FindingKind::Altered, "us-1", hours(1..2));
}

#[test]
fn leaf_without_its_contents_is_a_gap() {
    let fleet = with_violation();
    let mut report = fleet.report(0..3);
    proof_of_violation(&mut report).opening = None;
    assert_only(&fleet.verify(&report), FindingKind::Withheld, "us-1", hours(1..2));
    report.parts[1].records[1].proof = None;
    assert_eq!(fleet.verify(&report).verdict, Verdict::Altered);
}

#[test]
fn no_choice_of_other_leaves_proves_that_a_leaf_is_absent() {
    let fleet = with_violation();
    let mut report = fleet.report(0..3);
    let own = proof_of_violation(&mut report).leaves[0].index;
    let entry = crate::Entry::decode(&fleet.us.entries[1]).unwrap();
    let tree = crate::entry::tree_of(&entry.leaves);
    let proven = entry.leaves.iter().enumerate().map(|(index, leaf)| crate::part::ProvenLeaf {
        index: index as u64,
        position: leaf.position,
        commitment: leaf.commitment,
        path: tree.path(index),
    });
    let proven: Vec<_> = proven.collect();
    let singles = proven.iter().filter(|leaf| leaf.index != own).map(|leaf| vec![leaf.clone()]);
    let pairs = proven.iter().flat_map(|one| proven.iter().map(|other| vec![one.clone(), other.clone()]));
    for leaves in singles.chain(pairs).chain([Vec::new()]) {
        *proof_of_violation(&mut report) = Proof { leaves, opening: None };
        assert_eq!(fleet.verify(&report).verdict, Verdict::Altered);
    }
}

#[test]
fn any_dropped_hour_is_a_gap() {
    let fleet = Fleet::after(3);
    for hour in 0..3 {
        let mut report = fleet.report(0..3);
        report.parts[1].records.remove(hour as usize);
        assert_only(&fleet.verify(&report), FindingKind::MissingRecords, "us-1", hours(hour..hour + 1));
    }
}

#[test]
fn dropped_record_without_length_is_a_gap_even_at_the_start_of_a_period() {
    let mut fleet = Fleet::after(2);
    fleet.hour_of_us(0, &[(Event::Served, 1)]);
    fleet.run(2..3);
    let mut report = fleet.report(2..3);
    assert_eq!(fleet.verify(&report).verdict, Verdict::Violated);
    report.parts[1].records.remove(1);
    assert_eq!(kinds(&fleet.verify(&report)), [FindingKind::MissingRecords]);
    report.parts[1].records.remove(0);
    assert_eq!(kinds(&fleet.verify(&report)), [FindingKind::MissingRecords]);
}

#[test]
fn dropped_node_is_a_gap_if_a_node_or_a_checkpoint_names_it() {
    let fleet = with_violation();
    let mut report = fleet.report(0..3);
    report.parts.pop();
    assert_only(&fleet.verify(&report), FindingKind::MissingNode, "us-1", hours(0..3));
    report.parts[0].seen = vec![Vec::new()];
    assert_eq!(fleet.verify(&report).verdict, Verdict::Altered);
    report.parts.clear();
    assert_eq!(kinds(&fleet.verify(&report)), [FindingKind::Uncovered, FindingKind::UnknownTenant]);

    let mut unseen = Fleet::after(0);
    unseen.hour_of_de(0, |facts| facts.seen.clear());
    unseen.hour_of_us(0, &[]);
    let mut report = unseen.report(0..1);
    report.parts.pop();
    assert_only(
        &unseen.verify_with(&report, &[unseen.checkpoint()]),
        FindingKind::MissingNode,
        "us-1",
        hours(0..1),
    );
}

#[test]
fn records_dropped_after_an_orderly_stop_are_a_gap() {
    let mut fleet = Fleet::after(0);
    fleet.hour_of_de(0, |_| ());
    fleet.us.seal(Facts { ending: Ending::Stop, ..fleet.us.hour(0, []) }, &[]);
    fleet.us.run += 1;
    fleet.run(1..2);
    let mut report = fleet.report(0..2);
    report.parts[1].records.pop();
    assert_only(&fleet.verify(&report), FindingKind::MissingNode, "us-1", hours(1..2));
    assert!(kinds(&fleet.verify_with(&report, &[fleet.checkpoint()])).contains(&FindingKind::MissingRecords));
}

#[test]
fn node_that_was_stopped_throughout_vouches_for_nothing() {
    let mut fleet = Fleet::after(0);
    fleet.us.seal(Facts { ending: Ending::Stop, ..fleet.us.hour(0, [fleet.de.sighting()]) }, &[]);
    fleet.hour_of_us(5, &[]);
    let demand = Demand { life: Some("first".to_owned()), ..Demand::default() };
    assert_eq!(kinds(&fleet.demand(&fleet.report(2..4), &demand)), [FindingKind::Uncovered]);
}

#[test]
fn repeated_or_reordered_records_and_parts_are_altered() {
    let fleet = Fleet::after(3);
    let changes: [fn(&mut Report); 4] = [
        |report| report.parts[0].records.swap(0, 1),
        |report| report.parts[0].records[1] = report.parts[0].records[0].clone(),
        |report| report.parts.push(report.parts[0].clone()),
        |report| report.parts[0].records.clear(),
    ];
    for change in changes {
        let mut report = fleet.report(0..3);
        change(&mut report);
        assert_eq!(kinds(&fleet.verify(&report)), [FindingKind::Altered]);
    }
}

#[test]
fn rewritten_hour_is_a_fork_against_later_records_and_checkpoints() {
    let mut fleet = with_violation();
    let (original, checkpoints) = (fleet.report(0..3), [fleet.checkpoint()]);
    fleet.us.entries.truncate(1);
    fleet.hour_of_us(1, &[]);
    fleet.hour_of_us(2, &[]);
    let mut rewritten = fleet.report(0..3);
    let unprotected = fleet.verify(&rewritten);
    assert_consistent(&unprotected);
    assert!(unprotected.to_string().contains("the operator could have rewritten them"));
    assert_only(&fleet.verify_with(&rewritten, &checkpoints), FindingKind::Fork, "us-1", hours(2..3));
    // A checkpoint also protects the periods before it.
    assert_eq!(kinds(&fleet.verify_with(&fleet.report(0..2), &checkpoints)), [FindingKind::Fork]);
    rewritten.parts[1].records[2] = original.parts[1].records[2].clone();
    assert_only(&fleet.verify(&rewritten), FindingKind::Fork, "us-1", hours(2..3));
}

#[test]
fn rewritten_period_cannot_escape_the_next_checkpoint() {
    let mut fleet = with_violation();
    fleet.run(3..5);
    let checkpoints = [fleet.checkpoint()];
    fleet.us.entries.truncate(1);
    for (hour, kind) in
        [(1, FindingKind::MissingRecords), (2, FindingKind::MissingRecords), (3, FindingKind::Fork)]
    {
        fleet.hour_of_us(hour, &[]);
        assert_eq!(kinds(&fleet.verify_with(&fleet.report(0..2), &checkpoints)), [kind], "until hour {hour}");
    }
}

#[test]
fn record_before_a_head_is_confirmed_by_it() {
    let mut fleet = Fleet::after(2);
    let report = fleet.report(0..2);
    fleet.run(2..3);
    let audit = fleet.verify_with(&report, &[fleet.checkpoint()]);
    assert_consistent(&audit);
    assert!(audit.nodes.iter().all(|node| node.checkpointed_until == Some(at(2))), "{audit}");
}

#[test]
fn forged_checkpoint_is_altered() {
    let fleet = Fleet::after(2);
    let mut checkpoint = fleet.checkpoint();
    checkpoint.heads[0].record.lossy = true;
    assert_eq!(kinds(&fleet.verify_with(&fleet.report(0..2), &[checkpoint])), [FindingKind::Altered]);
}

#[test]
fn shortened_period_does_not_satisfy_a_demand() {
    let fleet = with_violation();
    let demand = Demand { period: Some(hours(0..3)), ..Demand::default() };
    for (reported, rest) in [(0..1, 1..3), (2..3, 0..2)] {
        let audit = fleet.demand(&fleet.report(reported), &demand);
        assert_eq!((kinds(&audit), audit.findings[0].period()), (vec![FindingKind::Uncovered], hours(rest)));
        assert_eq!(audit.period, hours(0..3));
    }
    let other = Demand { period: Some(hours(1..2)), ..Demand::default() };
    assert_eq!(kinds(&fleet.demand(&fleet.report(0..1), &other)), [FindingKind::OtherSubject]);
    let mut extended = fleet.report(0..1);
    extended.period = hours(0..3);
    assert_eq!(fleet.demand(&extended, &demand).verdict, Verdict::Altered);
}

#[test]
fn report_of_another_tenant_or_life_is_never_consistent_for_this_one() {
    let fleet = with_violation();
    let demand = Demand { tenant: Some("acme".to_owned()), ..Demand::default() };
    let second = Subject { life: "second".to_owned(), ..subject("acme") };
    let of_first = Demand { life: Some("first".to_owned()), ..demand.clone() };
    for (other, kind) in [(subject("acne"), FindingKind::OtherSubject), (second, FindingKind::UnknownTenant)]
    {
        let mut report = fleet.report_of(&other, hours(0..3));
        assert_eq!(kinds(&fleet.verify(&report)), [FindingKind::UnknownTenant]);
        assert_eq!(kinds(&fleet.demand(&report, &demand)), [kind]);
        assert_eq!(kinds(&fleet.demand(&report, &of_first)), [FindingKind::OtherSubject]);
        report.tenant = subject("acme");
        assert_eq!(kinds(&fleet.demand(&report, &demand)), [FindingKind::Altered]);
    }
}

#[test]
fn checkpoint_of_the_rewritten_chain_does_not_excuse_the_fork() {
    let mut fleet = with_violation();
    fleet.run(3..5);
    let original = fleet.checkpoint();
    fleet.us.entries.truncate(1);
    fleet.us.seal(Facts { ending: Ending::Stop, ..fleet.us.hour(1, []) }, &[]);
    fleet.hour_of_us(6, &[]);
    let audit = fleet.verify_with(&fleet.report(0..2), &[fleet.checkpoint(), original]);
    assert_eq!(kinds(&audit), [FindingKind::Fork]);
}
