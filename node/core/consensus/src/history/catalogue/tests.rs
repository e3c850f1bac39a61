//! Tests which versions are in force after entries, and what copies from other nodes can change.

use proptest::prelude::*;

use super::*;
use crate::history::testing::{
    Author, BOTH, GERMANY, change, fleet, founded, halt, mesh, path, published, stage, tenant,
};
use crate::history::{DocumentsInForce, Entry, RootSigners, SignedDocument};

/// Returns the version of acme that is in force on a node, and that of all others.
fn versions(catalogue: &Catalogue, root: &Author) -> (u64, u64) {
    let on = |node: &str| {
        let root = [root.key()];
        let documents = DocumentsInForce::of(
            catalogue,
            &node.parse().unwrap(),
            RootSigners { mesh: &mesh(), keys: &root },
            &DocumentsInForce::default(),
        );
        assert!(documents.rejected.is_empty(), "{:?}", documents.rejected);
        documents.documents().find(|document| document.path == path("acme")).map_or(0, |found| found.version)
    };
    (on("first"), on("other"))
}

#[test]
fn change_is_in_force_on_the_nodes_of_its_stage() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    catalogue.apply(3, &published(vec![root.revise("acme", 2, [GERMANY, BOTH])])).unwrap();
    assert_eq!(versions(&catalogue, &root), (1, 1), "no stage has begun");
    catalogue.apply(4, &stage(3, &["first"])).unwrap();
    assert_eq!(versions(&catalogue, &root), (2, 1));
    catalogue.apply(5, &stage(3, &[])).unwrap();
    assert_eq!(versions(&catalogue, &root), (2, 2));
    assert_eq!(catalogue.apply(6, &stage(3, &[])), Err(Rejection::NoRollout(3)), "it has ended");
    assert_eq!(catalogue.changes().last().unwrap().state, ChangeState::Active);
}

#[test]
fn halted_change_is_replaced_by_the_previous_text_in_a_higher_version() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    catalogue.apply(3, &published(vec![root.revise("acme", 2, [GERMANY, BOTH])])).unwrap();
    catalogue.apply(4, &stage(3, &["first"])).unwrap();
    catalogue.apply(5, &halt(3, false)).unwrap();
    assert_eq!(versions(&catalogue, &root), (3, 3));
    let text = catalogue.active(&path("acme")).unwrap().contents.clone().unwrap();
    assert_eq!(&text[..], tenant("acme", 3, BOTH).as_bytes());
    assert!(matches!(catalogue.changes().last().unwrap().state, ChangeState::RolledBack { .. }));
}

#[test]
fn kept_change_stays_where_it_is_until_the_next_one() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    catalogue.apply(3, &published(vec![root.revise("acme", 2, [GERMANY, BOTH])])).unwrap();
    catalogue.apply(4, &stage(3, &["first"])).unwrap();
    catalogue.apply(5, &halt(3, true)).unwrap();
    assert_eq!(versions(&catalogue, &root), (2, 1));
    assert_eq!(catalogue.nodes(catalogue.changes().last().unwrap()), ["first".parse().unwrap()]);
    catalogue.apply(6, &published(vec![root.revise("acme", 4, [GERMANY, BOTH])])).unwrap();
    assert_eq!(versions(&catalogue, &root), (2, 1), "no node returns to an earlier version");
    catalogue.apply(7, &stage(6, &["other"])).unwrap();
    assert_eq!(versions(&catalogue, &root), (2, 4));
    let mut rolled_back = catalogue.clone();
    rolled_back.apply(8, &halt(6, false)).unwrap();
    assert_eq!(versions(&rolled_back, &root), (2, 5), "the first node keeps what permits less");
    catalogue.apply(8, &stage(6, &[])).unwrap();
    assert_eq!(versions(&catalogue, &root), (4, 4));
    assert!(catalogue.changes().all(|change| catalogue.nodes(change).is_empty()));
}

#[test]
fn withdrawn_change_leaves_the_version_before_the_active_one() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let first = Entry::Change(change(vec![root.revise("acme", 2, [GERMANY, BOTH])], true));
    catalogue.apply(3, &first).unwrap();
    catalogue.apply(4, &published(vec![root.revise("acme", 4, [BOTH, GERMANY])])).unwrap();
    catalogue.apply(5, &halt(4, false)).unwrap();
    let version = |document: Option<&SignedDocument>| document.map(|document| document.version);
    assert_eq!(version(catalogue.active(&path("acme"))), Some(5));
    assert_eq!(version(catalogue.previous(&path("acme"))), Some(1), "to which a rollback returns");
}

#[test]
fn document_can_be_added_and_removed() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let immediate = |revision| Entry::Change(change(vec![revision], true));
    catalogue.apply(3, &immediate(root.revise("acme", 2, ["", BOTH]))).unwrap();
    assert_eq!(versions(&catalogue, &root), (0, 0));
    assert_eq!(catalogue.latest_version(&path("acme")), 3, "a removed document keeps its version");
    catalogue.apply(4, &immediate(root.revise("acme", 4, [GERMANY, ""]))).unwrap();
    assert_eq!(versions(&catalogue, &root), (4, 4));
}

#[test]
fn outdated_concurrent_and_malformed_changes_have_no_effect() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let old = published(vec![root.revise("acme", 1, [GERMANY, BOTH])]);
    assert_eq!(catalogue.apply(3, &old), Err(Rejection::Outdated { path: path("acme"), latest: 1 }));
    let next = root.revise("acme", 2, [GERMANY, BOTH]);
    let twice = published(vec![next.clone(), next.clone()]);
    assert!(matches!(catalogue.apply(4, &twice), Err(Rejection::Malformed(_))));
    let without_way_back = Revision { fallback: next.document.clone(), ..next.clone() };
    assert!(matches!(catalogue.apply(5, &published(vec![without_way_back])), Err(Rejection::Malformed(_))));
    assert!(matches!(catalogue.apply(6, &published(Vec::new())), Err(Rejection::Malformed(_))));
    catalogue.apply(7, &published(vec![next])).unwrap();
    let another = published(vec![root.revise("acme", 4, [BOTH, BOTH])]);
    assert_eq!(catalogue.apply(8, &another), Err(Rejection::InProgress { path: path("acme"), change: 7 }));
    assert_eq!((catalogue.index(), catalogue.changes().count()), (8, 2));
}

#[test]
fn forged_and_replayed_records_change_nothing() {
    let root = Author::new(1);
    let thief = Author::new(9);
    let mut catalogue = founded(&root);
    let old = catalogue.clone();
    catalogue.apply(3, &Entry::Change(change(vec![root.revise("acme", 2, [GERMANY, BOTH])], true))).unwrap();
    // Returns the reason why the document of acme does not change.
    let refusal = |sent: &Catalogue| {
        let mut target = catalogue.clone();
        let installed =
            target.install(sent.since(0), RootSigners { mesh: &mesh(), keys: &[root.key()] }, None);
        assert_eq!(target.document(&path("acme")), catalogue.document(&path("acme")));
        let rejected =
            installed.map(|rejected| rejected.into_iter().map(|document| document.problem.to_string()));
        rejected.map_or_else(|error| error.to_string(), |problems| problems.collect::<Vec<_>>().join(", "))
    };
    // A thief's own documents, a replay under a higher index, and another text under the same version.
    let mut forged = catalogue.clone();
    forged.apply(4, &Entry::Change(change(vec![thief.revise("acme", 4, [BOTH, BOTH])], true))).unwrap();
    assert!(refusal(&forged).contains("no signer"), "{}", refusal(&forged));
    let mut replayed = old.clone();
    replayed.skip_to(9);
    assert!(refusal(&replayed).contains("earlier version"));
    let mut ambiguous = old.clone();
    ambiguous.apply(4, &Entry::Change(change(vec![root.revise("acme", 2, [BOTH, BOTH])], true))).unwrap();
    assert!(refusal(&ambiguous).contains("other contents"));
    let foreign = Catalogue { history: 8, index: 9, ..catalogue.clone() };
    assert!(refusal(&foreign).contains("another history"));
    assert!(refusal(&old).contains("ends at entry"));

    // A manipulated signature or text.
    let mut signed = root.revise("acme", 4, [GERMANY, GERMANY]);
    signed.document = SignedDocument {
        contents: root.revise("acme", 4, [BOTH, BOTH]).document.contents,
        ..signed.document
    };
    let mut changed = catalogue.clone();
    changed.apply(4, &Entry::Change(change(vec![signed], true))).unwrap();
    assert!(refusal(&changed).contains("signature"));
}

#[test]
fn rejected_document_affects_no_other_and_is_copied_again() {
    let root = Author::new(1);
    let later = Author::new(9);
    let mut catalogue = founded(&root);
    let mut copy = catalogue.clone();
    let changes = vec![later.revise("acme", 2, [GERMANY, BOTH]), root.revise("beta", 1, [BOTH, BOTH])];
    catalogue.apply(3, &Entry::Change(change(changes, true))).unwrap();
    let rejected =
        copy.install(catalogue.since(2), RootSigners { mesh: &mesh(), keys: &[root.key()] }, None).unwrap();
    assert_eq!(
        rejected.iter().map(|document| (&document.path, document.version)).collect::<Vec<_>>(),
        [(&path("acme"), 2)]
    );
    assert_eq!((copy.latest_version(&path("acme")), copy.latest_version(&path("beta"))), (1, 2));
    assert_eq!((copy.index(), copy.complete_until()), (3, 2));
    // The node's configuration is corrected.
    let keys = [root.key(), later.key()];
    assert_eq!(
        copy.install(
            catalogue.since(copy.complete_until()),
            RootSigners { mesh: &mesh(), keys: &keys },
            None
        ),
        Ok(Vec::new())
    );
    assert_eq!((copy.latest_version(&path("acme")), copy.complete_until()), (3, 3));
}

#[test]
fn change_counts_as_published_only_with_all_of_its_documents() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let acme = || root.revise("acme", 2, [GERMANY, BOTH]);
    let both = |places| change(vec![acme(), root.revise("beta", 1, [places, ""])], true);
    catalogue.apply(3, &Entry::Change(both(GERMANY))).unwrap();
    assert_eq!(catalogue.published(&both(GERMANY)), Some(3));
    assert_eq!(catalogue.published(&both(BOTH)), None);
    assert_eq!(catalogue.published(&change(vec![acme(), root.revise("gamma", 1, [BOTH, ""])], true)), None);
}

#[test]
fn signer_of_the_new_fleet_document_is_accepted_with_it() {
    let root = Author::new(1);
    let alice = Author::new(2);
    let mut catalogue = founded(&root);
    let copy = catalogue.clone();
    let signers = format!("[signers.alice]\nkey = \"{}\"\ntenants = [\"acme\"]\n", alice.key());
    let document = root.sign("fleet.toml", 2, Some(fleet(2, &signers)));
    let fallback = root.sign("fleet.toml", 3, Some(fleet(3, "")));
    catalogue.apply(3, &Entry::Change(change(vec![Revision { document, fallback }], true))).unwrap();
    catalogue.apply(4, &Entry::Change(change(vec![alice.revise("acme", 2, [GERMANY, BOTH])], true))).unwrap();
    let mut target = copy;
    target
        .install(catalogue.since(target.index()), RootSigners { mesh: &mesh(), keys: &[root.key()] }, None)
        .unwrap();
    assert_eq!(versions(&target, &root), (2, 2));
}

#[derive(Debug, Clone)]
enum Step {
    Publish(u8, bool),
    Stage(usize, bool),
    Halt(usize, bool),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        (0..3u8, any::<bool>()).prop_map(|(tenant, now)| Step::Publish(tenant, now)),
        (0..4usize, any::<bool>()).prop_map(|(change, all)| Step::Stage(change, all)),
        (0..4usize, any::<bool>()).prop_map(|(change, kept)| Step::Halt(change, kept)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn copied_and_restored_catalogues_are_equal(steps in prop::collection::vec(step(), 1..25), cuts in prop::collection::vec(any::<bool>(), 25)) {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let mut copy = Catalogue::default();
        let mut stored = BTreeMap::new();
        for (index, (step, is_copied)) in (3..).zip(steps.into_iter().zip(cuts)) {
            let recent = |at: usize| catalogue.changes().rev().nth(at).map_or(0, |change| change.index);
            let entry = match step {
                Step::Publish(tenant, now) => {
                    let id = format!("t{tenant}");
                    let next = catalogue.latest_version(&path(&id)) + 1;
                    Entry::Change(change(vec![root.revise(&id, next, [GERMANY, BOTH])], now))
                }
                Step::Stage(at, all) => stage(recent(at), if all { &[] } else { &["first"] }),
                Step::Halt(at, is_kept) => halt(recent(at), is_kept),
            };
            // Entries without effect are part of every log.
            let _ = catalogue.apply(index, &entry);
            let versions = catalogue.documents().filter_map(|document| document.active.as_ref().map(|active| (document.latest, active.version)));
            prop_assert!(versions.into_iter().all(|(latest, active)| active <= latest));
            for (key, record) in catalogue.take_unsaved() {
                match record {
                    Some(record) => stored.insert(key, record),
                    None => stored.remove(&key),
                };
            }
            if is_copied {
                let update = codec::decode(&codec::encode(&catalogue.since(copy.index()))).unwrap();
                copy.install(update, RootSigners { mesh: &mesh(), keys: &[root.key()] }, None).unwrap();
                prop_assert_eq!(&copy.records, &catalogue.records);
                prop_assert_eq!(copy.lineage(), catalogue.lineage());
            }
            let restored = Catalogue::restore(7, index, index, stored.values().map(Vec::as_slice)).unwrap();
            prop_assert_eq!(&restored.records, &catalogue.records);
            prop_assert_eq!(restored.lineage(), catalogue.lineage());
        }
    }

    #[test]
    fn damaged_updates_never_panic(at in any::<prop::sample::Index>(), byte: u8, length in any::<prop::sample::Index>()) {
        let root = Author::new(1);
        let mut bytes = codec::encode(&founded(&root).since(0));
        let at = at.index(bytes.len());
        bytes[at] = byte;
        bytes.truncate(length.index(bytes.len()) + 1);
        if let Ok(update) = codec::decode::<CatalogueUpdate>(&bytes) {
            let _ = founded(&root).reconcile(update.clone(), RootSigners { mesh: &mesh(), keys: &[root.key()] });
            let _ = Catalogue::default().install(update, RootSigners { mesh: &mesh(), keys: &[root.key()] }, None);
        }
    }
}
