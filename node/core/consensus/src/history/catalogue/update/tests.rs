//! Tests what an update contains, and which updates a node refuses as a whole.

use super::*;
use crate::history::Entry;
use crate::history::testing::{
    Author, BOTH, GERMANY, append, fleet, founded, immediate, mesh, node, path, published, stage, voter,
};

/// Installs an update at a node whose root signer is the first author.
fn install(target: &mut Catalogue, update: CatalogueUpdate) -> Result<Vec<RejectedDocument>, UpdateError> {
    target.install(update, RootSigners { mesh: &mesh(), keys: &[Author::new(1).key()] }, None)
}

/// Returns why an update is refused, and checks that it has changed nothing.
fn refusal(target: &Catalogue, update: CatalogueUpdate) -> String {
    let mut changed = target.clone();
    let refusal = install(&mut changed, update).unwrap_err().to_string();
    assert_eq!(changed.since(0), target.since(0));
    refusal
}

fn keys(update: &CatalogueUpdate) -> Vec<RecordKey> {
    update.records.iter().map(Record::key).collect()
}

#[test]
fn update_contains_only_records_that_later_entries_have_modified() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let change = published(vec![root.revise("acme", 2, [GERMANY, BOTH])]);
    append(&mut catalogue, [change, voter(5, "eu-1", true), stage(3, &["eu-1"])]);
    let acme = RecordKey::Document(path("acme"));
    let change = RecordKey::Change(3);
    assert_eq!(keys(&catalogue.since(2)), [acme, change.clone(), RecordKey::Voter(5)]);
    assert_eq!(keys(&catalogue.since(4)), [change], "a stage sends no document again");
    assert_eq!(keys(&catalogue.since(5)), []);
}

#[test]
fn new_node_adopts_the_identity_voters_and_holders_of_the_history() {
    let mut catalogue = founded(&Author::new(1));
    append(&mut catalogue, [voter(5, "eu-1", true), Entry::Holders(vec![node("us-1")])]);
    let mut copy = Catalogue::default();
    assert_eq!(install(&mut copy, catalogue.since(0)), Ok(Vec::new()));
    assert_eq!((copy.history(), copy.index(), copy.holders()), (7, 4, &[node("us-1")][..]));
    assert!(copy.voters().eq(catalogue.voters()));
}

#[test]
fn records_that_a_node_has_already_are_not_stored_again() {
    let mut catalogue = founded(&Author::new(1));
    let mut copy = catalogue.clone();
    copy.take_unsaved();
    catalogue.skip_to(9);
    install(&mut copy, catalogue.since(0)).unwrap();
    assert_eq!((copy.index(), copy.take_unsaved()), (9, Vec::new()));
}

#[test]
fn update_that_ends_at_the_last_known_entry_is_refused() {
    let catalogue = founded(&Author::new(1));
    assert!(!catalogue.since(0).is_newer_than(&catalogue));
    assert!(refusal(&catalogue, catalogue.since(0)).contains("ends at entry 2"));
}

#[test]
fn update_with_records_from_after_its_end_is_refused() {
    let known = founded(&Author::new(1));
    let mut catalogue = known.clone();
    append(&mut catalogue, [voter(5, "eu-1", true), voter(6, "us-1", true)]);
    let shortened = CatalogueUpdate { index: 3, ..catalogue.since(2) };
    assert!(refusal(&known, shortened).contains("after its end"));
}

#[test]
fn fleet_document_cannot_authorize_its_own_signer() {
    let root = Author::new(1);
    let alice = Author::new(2);
    let known = founded(&root);
    let mut catalogue = known.clone();
    let listing = alice.rewrite("fleet.toml", 2, |version| fleet(version, &alice.listed("")));
    append(&mut catalogue, [immediate(listing), immediate(alice.revise("acme", 2, [BOTH, BOTH]))]);
    assert!(refusal(&known, catalogue.since(2)).starts_with("fleet.toml: "));
}

#[test]
fn signers_of_the_fleet_document_in_force_count_unless_the_update_replaces_it() {
    let root = Author::new(1);
    let alice = Author::new(2);
    let in_force = root.sign("fleet.toml", 1, Some(fleet(1, &alice.listed("")))).fleet();
    let rejected = |sent: &Catalogue| {
        founded(&root)
            .install(sent.since(2), RootSigners { mesh: &mesh(), keys: &[root.key()] }, in_force.as_ref())
            .unwrap()
            .len()
    };
    let mut catalogue = founded(&root);
    append(&mut catalogue, [immediate(alice.revise("acme", 2, [GERMANY, BOTH]))]);
    assert_eq!(rejected(&catalogue), 0);
    append(&mut catalogue, [immediate(root.rewrite("fleet.toml", 2, |version| fleet(version, "")))]);
    assert_eq!(rejected(&catalogue), 1);
}

#[test]
fn rejected_document_is_requested_again_after_further_updates_and_a_restart() {
    let root = Author::new(1);
    let unknown = Author::new(9);
    let mut catalogue = founded(&root);
    let mut copy = catalogue.clone();
    for entry in [immediate(unknown.revise("acme", 2, [GERMANY, BOTH])), voter(5, "eu-1", true)] {
        append(&mut catalogue, [entry]);
        let update = catalogue.since(copy.complete_until());
        assert_eq!(install(&mut copy, update).unwrap().len(), 1);
    }
    let stored: Vec<_> = copy.take_unsaved().into_iter().filter_map(|(_, record)| record).collect();
    let restored = Catalogue::restore(
        copy.history(),
        copy.index(),
        copy.complete_until(),
        stored.iter().map(Vec::as_slice),
    )
    .unwrap();
    assert_eq!((restored.index(), restored.complete_until()), (4, 2));
    assert!(catalogue.since(2).is_newer_than(&restored));
}
