//! Tests which versions halted changes leave on which nodes, and which records of other nodes are accepted.

use proptest::prelude::*;

use super::*;
use crate::history::testing::{Author, BOTH, GERMANY, node};

const FILE: &str = "list.txt";

fn revision(author: &Author, version: u64) -> Revision {
    author.rewrite(FILE, version, |version| version.to_string())
}

fn first(author: &Author) -> DocumentRecord {
    DocumentRecord::first(revision(author, 1).document, 1)
}

/// Publishes the next version, and ends its rollout when `nodes` use it.
fn roll_out(record: DocumentRecord, nodes: &[&str], ending: Ending) -> DocumentRecord {
    let next = revision(&Author::new(1), record.latest + 1);
    let index = record.modified + 1;
    let nodes: Vec<_> = nodes.iter().copied().map(node).collect();
    record.with(index, &next, false).settled(index + 1, &nodes, ending)
}

fn version_on(record: &DocumentRecord, name: &str) -> u64 {
    record.kept_on(&node(name)).or(record.active.as_deref()).unwrap().version
}

#[test]
fn second_halted_change_replaces_the_first_only_on_its_own_nodes() {
    let record = roll_out(first(&Author::new(1)), &["a", "b"], Ending::Kept);
    let record = roll_out(record, &["b", "c"], Ending::Kept);
    assert_eq!(["a", "b", "c", "d"].map(|name| version_on(&record, name)), [2, 4, 4, 1]);
    assert_eq!([1, 2, 3, 4].map(|version| record.is_partly_in_force(version)), [false, true, false, true]);
}

#[test]
fn kept_version_is_forgotten_when_no_node_uses_it() {
    let kept = roll_out(first(&Author::new(1)), &["a"], Ending::Kept);
    assert!(kept.is_mixed());
    for (nodes, ending) in [(["a"], Ending::RolledBack), (["b"], Ending::Accepted)] {
        let record = roll_out(kept.clone(), &nodes, ending);
        assert!(!record.is_mixed() && !record.is_partly_in_force(2), "{ending:?}");
    }
}

#[test]
fn record_with_a_document_of_another_path_is_refused() {
    let root = Author::new(1);
    let mut record = DocumentRecord { active: Some(root.sign("other.txt", 1, None).into()), ..first(&root) };
    assert!(record.verify(None, &root.rights("")).unwrap_err().to_string().contains("contradicts itself"));
}

#[test]
fn record_with_a_version_above_its_latest_is_refused() {
    let root = Author::new(1);
    let mut record = DocumentRecord { latest: 2, ..first(&root).with(2, &revision(&root, 2), false) };
    assert!(record.verify(None, &root.rights("")).unwrap_err().to_string().contains("contradicts itself"));
}

#[test]
fn higher_latest_version_does_not_hide_an_earlier_active_one() {
    let root = Author::new(1);
    let known = roll_out(first(&root), &[], Ending::Accepted);
    for active in [first(&root).active, None] {
        let mut sent = DocumentRecord { latest: 9, active, ..first(&root) };
        assert!(
            sent.verify(Some(&known), &root.rights("")).unwrap_err().to_string().contains("earlier version")
        );
    }
}

#[test]
fn every_version_that_can_come_into_force_needs_a_valid_signature() {
    let root = Author::new(1);
    let unknown = Author::new(9);
    let valid = revision(&root, 2);
    let invalid = revision(&unknown, 2);
    let rolling = |revision: Revision| first(&root).with(2, &revision, false);
    let records = [
        rolling(Revision { document: invalid.document.clone(), ..valid.clone() }),
        rolling(Revision { fallback: invalid.fallback.clone(), ..valid.clone() }),
        rolling(invalid).settled(3, &[node("a")], Ending::Kept),
    ];
    for mut record in records {
        assert!(
            record
                .verify(Some(&first(&root)), &root.rights(""))
                .unwrap_err()
                .to_string()
                .contains("no signer")
        );
    }
    assert_eq!(rolling(valid).verify(Some(&first(&root)), &root.rights("")), Ok(()));
}

#[test]
fn previous_version_of_a_revoked_signer_is_kept_only_by_nodes_that_had_it() {
    let root = Author::new(1);
    let revoked = Author::new(2);
    let signed_again = first(&revoked).with(2, &revision(&root, 2), true);
    let keeps_previous = |known: Option<&DocumentRecord>| {
        let mut record = signed_again.clone();
        record.verify(known, &root.rights("")).unwrap();
        record.previous.is_some()
    };
    assert!(keeps_previous(Some(&first(&revoked))));
    assert!(!keeps_previous(None));
}

#[test]
fn rejection_names_the_version_that_the_record_puts_into_force() {
    let root = Author::new(1);
    let next = root.revise("acme", 2, [GERMANY, BOTH]);
    let unpublished = DocumentRecord::unpublished(next.document.path.clone());
    let rolling = unpublished.with(1, &next, false);
    let withdrawn = rolling.clone().settled(2, &[], Ending::RolledBack);
    assert_eq!(
        [rolling, withdrawn].map(|record| record.rejected(RecordProblem::Inconsistent).version),
        [2, 3]
    );
}

const NODES: [&str; 4] = ["a", "b", "c", "d"];

fn rollout() -> impl Strategy<Value = (Vec<&'static str>, Ending)> {
    let ending = prop::sample::select(vec![Ending::Accepted, Ending::RolledBack, Ending::Kept]);
    (prop::sample::subsequence(NODES.to_vec(), 1..=4), ending)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn versions_never_fall_on_any_node(rollouts in prop::collection::vec(rollout(), 1..8)) {
        let root = Author::new(1);
        let mut record = first(&root);
        let rights = root.rights("");
        for (nodes, ending) in rollouts {
            let mut next = roll_out(record.clone(), &nodes, ending);
            for name in NODES {
                let used = if nodes.contains(&name) { record.latest + 1 } else { version_on(&record, name) };
                prop_assert!(version_on(&next, name) >= used);
                prop_assert!(next.kept.iter().filter(|kept| kept.nodes.contains(&node(name))).count() <= 1);
            }
            prop_assert_eq!(next.verify(Some(&record), &rights), Ok(()));
            prop_assert!(record.verify(Some(&next), &rights).is_err());
            record = next;
        }
    }
}
