//! Tests which backups are restored, and which are deleted.

use super::*;
use crate::history::testing::{Author, BOTH, append, change, founded, immediate};
use crate::history::{Change, Entry};

const SCHEDULE: SnapshotSchedule =
    SnapshotSchedule { interval: Duration::from_secs(10), retention: Duration::from_secs(100) };
const TIMELINE: Timeline = Timeline { history: 7, recovered_ms: 0, recoveries: 0 };

/// Returns a backup that was saved in the second of its index.
fn id(since: u64, index: u64) -> BackupId {
    BackupId { timeline: TIMELINE, index, since, saved_ms: index * 1_000, ..BackupId::default() }
}

fn names(ids: &[BackupId]) -> Vec<String> {
    ids.iter().map(|id| id.object(0, true)).collect()
}

fn inventory(ids: &[BackupId]) -> Inventory {
    Inventory::new(names(ids).into_iter().map(|name| (name, 1)))
}

#[test]
fn chain_bridges_overlaps_and_a_lost_snapshot_but_no_gap() {
    let mut inventory = inventory(&[id(0, 2), id(2, 4), id(0, 4), id(3, 6), id(4, 6), id(7, 8)]);
    assert_eq!((inventory.tip(7), inventory.chain(TIMELINE).len()), (Some(id(3, 6)), 2));
    inventory.remove(&id(0, 4));
    assert_eq!((inventory.tip(7), inventory.chain(TIMELINE).len()), (Some(id(3, 6)), 3));
}

#[test]
fn snapshot_counts_only_with_all_parts() {
    for parts in [&[0, 1, 2][..], &[0, 1], &[0, 2], &[2]] {
        let inventory = Inventory::new(parts.iter().map(|part| (id(0, 2).object(*part, *part == 2), 1)));
        assert_eq!(inventory.tip(7).is_some(), parts.len() == 3);
    }
}

#[test]
fn retention_spares_the_newest_chain_and_other_histories() {
    let catalogue = founded(&Author::new(1));
    let other = BackupId { timeline: Timeline { history: 6, ..TIMELINE }, ..id(0, 1) };
    let all = [id(0, 2), id(2, 3), id(0, 4), id(0, 20), id(20, 25), id(0, 30), id(30, 31), other];
    assert_eq!(inventory(&all).obsolete(&catalogue, SCHEDULE, 0), names(&all[..2]));
    assert_eq!(inventory(&all).obsolete(&catalogue, SCHEDULE, 1_000), names(&all[..5]));
}

#[test]
fn snapshot_is_due_only_after_a_change() {
    let mut catalogue = founded(&Author::new(1));
    let saved = inventory(&[id(0, 2)]);
    assert!(!saved.is_snapshot_due(&catalogue, SCHEDULE, 99_000));
    catalogue.skip_to(3);
    assert_eq!(
        [11_000, 12_000].map(|now_ms| saved.is_snapshot_due(&catalogue, SCHEDULE, now_ms)),
        [false, true]
    );
}

#[test]
fn erasure_deletes_older_backups_only_after_a_new_snapshot() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let note = Catalogue::ERASURE_NOTE.to_owned();
    let erasure = Change { note, ..change(vec![root.revise("acme", 4, ["", ""])], true) };
    append(&mut catalogue, [immediate(root.revise("acme", 2, ["", BOTH])), Entry::Change(erasure)]);
    let all = [id(0, 2), id(2, 3), id(3, 4), id(0, 4)];
    assert!(inventory(&all[..3]).is_snapshot_due(&catalogue, SCHEDULE, 4_000));
    assert_eq!(inventory(&all[..3]).obsolete(&catalogue, SCHEDULE, 0), names(&[]));
    assert_eq!(inventory(&all).obsolete(&catalogue, SCHEDULE, 0), names(&all[..2]));
    assert!(inventory(&all).has_erased_data(&catalogue) && !inventory(&all[2..]).has_erased_data(&catalogue));
}

#[test]
fn other_branch_is_a_contradiction_but_lag_is_not() {
    let root = Author::new(1);
    let common = founded(&root);
    let branch = |index, accepted_ms| {
        let mut catalogue = common.clone();
        let change = Change { accepted_ms, ..change(vec![root.revise("acme", 2, [BOTH, BOTH])], true) };
        catalogue.apply(index, &Entry::Change(change)).unwrap();
        catalogue
    };
    let saved = BackupId::new(&branch(5, 10), 0, 0, 0);
    assert!(!saved.contradicts(&common) && !saved.contradicts(&branch(5, 10)));
    assert!((4..7).all(|index| saved.contradicts(&branch(index, 20))));
    assert!(BackupId { timeline: Timeline { recoveries: 1, ..TIMELINE }, ..saved }.contradicts(&common));
}
