//! Tests what two nodes do when their histories meet after backups, recoveries and separate foundings.

use super::*;
use crate::history::testing::{
    Author, BOTH, GERMANY, append, change, fleet, founded, immediate, mesh, node, path, tenant, voter,
};
use crate::history::{Change, Entry, Progress, Relation, VoterChange};

fn root() -> Author {
    Author::new(1)
}

fn meet_trusting(own: &mut Catalogue, other: &Catalogue, root: &Author) -> Reconciled {
    let before = own.since(0);
    let reconciled =
        own.reconcile(other.since(0), RootSigners { mesh: &mesh(), keys: &[root.key()] }).unwrap();
    match &reconciled {
        Reconciled::Adopted(_) => assert_eq!(own.since(0), other.since(0)),
        _ => assert_eq!(own.since(0), before),
    }
    reconciled
}

/// Returns what a node with the catalogue `own` does about `other`.
fn meet(own: &Catalogue, other: &Catalogue) -> Reconciled {
    meet_trusting(&mut own.clone(), other, &root())
}

fn relation(own: &Catalogue, other: &Catalogue) -> Relation {
    own.relation(&Progress::of(other))
}

fn conflict(kind: ConflictKind, gives_way: bool) -> Reconciled {
    Reconciled::Conflict(Conflict { kind, gives_way })
}

/// Returns the indexes of the discarded changes, and whether the log is of another branch.
fn adoption(reconciled: Reconciled) -> (Vec<u64>, bool) {
    let Reconciled::Adopted(adoption) = reconciled else { panic!("{reconciled:?}") };
    (adoption.discarded.iter().map(|change| change.index).collect(), adoption.is_other_branch)
}

/// Returns the catalogue after a change of a tenant at this time.
fn changed(catalogue: &Catalogue, id: &str, places: &str, accepted_ms: u64) -> Catalogue {
    let mut catalogue = catalogue.clone();
    let revision = root().revise(id, catalogue.latest_version(&path(id)) + 1, [places, BOTH]);
    append(&mut catalogue, [Entry::Change(Change { accepted_ms, ..change(vec![revision], true) })]);
    catalogue
}

/// Returns the catalogue after entries that change no document.
fn idle(catalogue: &Catalogue, entries: usize) -> Catalogue {
    let mut catalogue = catalogue.clone();
    append(&mut catalogue, vec![Entry::Holders(Vec::new()); entries]);
    catalogue
}

fn recovered(catalogue: &Catalogue, id: u64, signed_ms: Option<u64>, replaces: &[u64]) -> Catalogue {
    let mut catalogue = catalogue.clone();
    let proof = root().recovery(catalogue.recoveries() + 1, signed_ms, replaces);
    catalogue
        .recover(
            proof,
            &VoterChange { id, node: node("survivor"), is_voter: true, wanted: None },
            &root().rights(""),
        )
        .unwrap();
    catalogue
}

/// Returns another history that has begun later, with acme in this version.
fn founded_again(version: u64) -> Catalogue {
    let documents = vec![
        root().sign("fleet.toml", 1, Some(fleet(1, ""))),
        root().sign("tenants/acme.toml", version, Some(tenant("acme", version, BOTH))),
    ];
    Catalogue::found(8, documents, 2, 500)
}

#[test]
fn lagging_node_is_no_conflict() {
    let behind = founded(&root());
    let ahead = idle(&changed(&behind, "acme", GERMANY, 1), 3);
    assert_eq!([relation(&behind, &ahead), relation(&ahead, &behind)], [Relation::Same; 2]);
    assert_eq!(meet(&ahead, &behind), Reconciled::Unchanged);
    assert_eq!(adoption(meet(&behind, &ahead)), (vec![], false));
    assert_eq!(adoption(meet(&Catalogue::default(), &ahead)), (vec![], false));
}

#[test]
fn node_that_lags_by_more_changes_than_are_remembered_is_no_conflict() {
    let behind = changed(&founded(&root()), "acme", GERMANY, 1);
    let mut ahead = behind.clone();
    let versions = (1..).step_by(2).take(Catalogue::CHANGES_MAX + 1);
    append(&mut ahead, versions.map(|version| immediate(root().revise("beta", version, [BOTH, BOTH]))));
    assert_eq!(relation(&ahead, &behind), Relation::Same);
    assert_eq!(adoption(meet(&behind, &ahead)), (vec![], false));
    assert_eq!(meet(&ahead, &behind), Reconciled::Unchanged);
}

#[test]
fn restored_voter_that_has_gone_on_takes_the_lost_changes_back_and_gives_up_its_log() {
    let backup = founded(&root());
    let current = changed(&backup, "acme", GERMANY, 1);
    let restored = idle(&backup, 5);
    assert_eq!([relation(&restored, &current), relation(&current, &restored)], [Relation::Unclear; 2]);
    assert_eq!(adoption(meet(&restored, &current)), (vec![], true));
    assert_eq!(meet(&current, &restored), conflict(ConflictKind::LostChanges, false));
}

#[test]
fn branches_with_changes_of_their_own_both_stay() {
    let backup = founded(&root());
    let one = changed(&backup, "acme", GERMANY, 1);
    for other in [changed(&backup, "acme", BOTH, 2), changed(&idle(&backup, 4), "beta", BOTH, 2)] {
        assert_eq!(relation(&other, &one), Relation::Unclear);
        assert_eq!(
            [meet(&one, &other), meet(&other, &one)],
            [(); 2].map(|()| conflict(ConflictKind::Fork, true))
        );
    }
}

#[test]
fn later_versions_of_another_branch_do_not_hide_a_lost_change() {
    let backup = founded(&root());
    let one = changed(&backup, "acme", GERMANY, 1);
    let other = (2..6).fold(backup, |catalogue, time| changed(&catalogue, "acme", BOTH, time));
    let copied = one.clone().install(
        other.since(one.index()),
        RootSigners { mesh: &mesh(), keys: &[root().key()] },
        None,
    );
    assert_eq!(copied, Err(UpdateError::OtherChanges));
    assert_eq!(meet(&one, &other), conflict(ConflictKind::Fork, true));
}

#[test]
fn invented_changes_neither_stop_a_leader_nor_bring_old_versions_back() {
    let old = founded(&root());
    let current = changed(&old, "acme", GERMANY, 1);
    let mut forged = idle(&old, 9);
    current.changes().for_each(|change| forged.put_change(change.clone()));
    assert_eq!(meet(&current, &forged), conflict(ConflictKind::Fork, false));
    forged.put_change(ChangeRecord { accepted_ms: 9, ..current.changes().last().unwrap().clone() });
    assert_eq!(meet(&current, &forged), conflict(ConflictKind::Fork, false));
}

#[test]
fn half_a_history_is_completed() {
    let whole = changed(&founded(&root()), "beta", BOTH, 1);
    let mut half = whole.clone();
    half.remove(RecordKey::Document(path("acme")));
    half.remove(RecordKey::Change(2));
    assert_eq!(relation(&half, &whole), Relation::Unclear);
    assert_eq!(adoption(meet(&half, &whole)).0, [0; 0]);
}

#[test]
fn former_voter_gives_up_everything_that_a_recovery_has_discarded() {
    let common = founded(&root());
    let mut former = changed(&changed(&common, "acme", GERMANY, 1), "beta", BOTH, 2);
    append(&mut former, [voter(40, "lost", true), Entry::Holders(vec![node("lost")])]);
    for signed_ms in [None, Some(100)] {
        let survivor = recovered(&common, 1, signed_ms, &[]);
        assert_eq!(relation(&survivor, &former), Relation::Replaced);
        assert_eq!(meet(&survivor, &former), Reconciled::Unchanged);
        let mut former = former.clone();
        former.take_unsaved();
        assert_eq!(adoption(meet_trusting(&mut former, &survivor, &root())), (vec![3, 4], true));
        let removed = former.take_unsaved().into_iter().filter(|(_, record)| record.is_none());
        assert_eq!(removed.count(), 5, "two changes, beta, the voter and the holders");
    }
}

#[test]
fn last_recovery_counts_however_many_another_node_has_seen() {
    let common = founded(&root());
    let twice =
        changed(&recovered(&recovered(&common, 1, Some(100), &[]), 2, Some(200), &[]), "acme", GERMANY, 250);
    let last = recovered(&common, 3, Some(300), &[]);
    assert_eq!(adoption(meet(&twice, &last)), (vec![5], true));
    assert_eq!(meet(&last, &twice), Reconciled::Unchanged);
}

#[test]
fn recovery_without_a_signed_order_replaces_an_equal_one_only_without_loss() {
    let common = founded(&root());
    let [low, high] = [1, 2].map(|id| recovered(&common, id, None, &[]));
    assert_eq!(adoption(meet(&low, &high)), (vec![], true));
    assert_eq!(meet(&high, &low), Reconciled::Unchanged);
    assert_eq!(meet(&changed(&low, "acme", GERMANY, 1), &high), conflict(ConflictKind::Fork, true));
}

#[test]
fn recovery_needs_the_signature_of_a_known_signer() {
    let common = founded(&root());
    let thief = Author::new(9);
    let mut stolen = common.clone();
    let voter = VoterChange { id: 1, node: node("thief"), is_voter: true, wanted: None };
    stolen.recover(thief.recovery(1, Some(100), &[]), &voter, &thief.rights("")).unwrap();
    assert_eq!(meet(&common, &stolen), conflict(ConflictKind::UnverifiedRecovery, false));
}

#[test]
fn new_node_needs_no_former_root_key_for_a_recovery_or_a_removed_tenant() {
    let next = Author::new(2);
    let mut catalogue = recovered(&changed(&founded(&root()), "acme", "", 1), 1, Some(100), &[]);
    append(&mut catalogue, [immediate(next.rewrite("fleet.toml", 2, |version| fleet(version, "")))]);
    let mut new = Catalogue::default();
    let reconciled = new.reconcile(catalogue.since(0), RootSigners { mesh: &mesh(), keys: &[next.key()] });
    assert_eq!(reconciled, Ok(Reconciled::Adopted(Adoption::default())));
    assert_eq!(Progress::of(&new), Progress::of(&catalogue));
}

#[test]
fn second_founding_with_the_same_documents_joins_the_first() {
    let first = founded(&root());
    for first in [changed(&first, "acme", GERMANY, 1), first] {
        assert_eq!(adoption(meet(&founded_again(1), &first)), (vec![], true));
        assert_eq!(meet(&first, &founded_again(1)), conflict(ConflictKind::OtherHistory, false));
    }
}

#[test]
fn founding_with_documents_of_its_own_gives_way_but_keeps_them() {
    let first = changed(&founded(&root()), "acme", GERMANY, 1);
    for second in [founded_again(9), changed(&founded_again(1), "beta", BOTH, 600)] {
        assert_eq!(meet(&second, &first), conflict(ConflictKind::OtherHistory, true));
        assert_eq!(meet(&first, &second), conflict(ConflictKind::OtherHistory, false));
    }
}

#[test]
fn history_with_more_voters_does_not_give_way_to_an_older_one() {
    let mut live = founded_again(9);
    append(&mut live, [voter(1, "eu-1", true), voter(2, "us-1", true)]);
    assert_eq!(meet(&live, &founded(&root())), conflict(ConflictKind::OtherHistory, false));
}

#[test]
fn recovery_replaces_only_the_histories_that_it_names() {
    let other = changed(&founded_again(9), "beta", BOTH, 600);
    let unaware = recovered(&founded(&root()), 1, Some(700), &[]);
    assert_eq!(meet(&other, &unaware), conflict(ConflictKind::OtherHistory, true));
    let chosen = recovered(&founded(&root()), 1, Some(700), &[8]);
    assert_eq!(adoption(meet(&other, &chosen)), (vec![2, 3], true));
    assert_eq!(meet(&chosen, &other), conflict(ConflictKind::OtherHistory, false));
}
