//! Tests of the earlier texts of documents.

use super::*;
use crate::history::entry::{Change, Entry};
use crate::history::testing::{
    Author, BOTH, GERMANY, append, change, founded, halt, immediate, path, published, stage,
};

fn versions(catalogue: &Catalogue, id: &str) -> Vec<u64> {
    catalogue.texts(&path(id)).iter().map(|text| text.version).collect()
}

fn next(catalogue: &Catalogue, id: &str) -> u64 {
    catalogue.latest_version(&path(id)) + 1
}

#[test]
fn document_keeps_its_last_texts_however_often_others_change() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let revision = root.revise("acme", 2, [GERMANY, BOTH]);
    let noted = Change { accepted_ms: 77, note: "why".to_owned(), ..change(vec![revision], true) };
    append(&mut catalogue, [Entry::Change(noted)]);
    for _ in 0..=Catalogue::CHANGES_MAX {
        let revision = root.revise("busy", next(&catalogue, "busy"), [BOTH, BOTH]);
        append(&mut catalogue, [immediate(revision)]);
    }
    let texts = catalogue.texts(&path("acme"));
    let origins: Vec<_> = texts.iter().map(|text| text.origin.as_ref().unwrap().note.as_str()).collect();
    assert_eq!(origins, ["start of the history", "why"]);
    assert_eq!(texts[1].origin.as_ref().unwrap().accepted_ms, 77);
    assert_eq!(versions(&catalogue, "busy"), (1_803..=2_001).step_by(2).collect::<Vec<_>>());

    let records = catalogue.encode_all();
    let stored = records.iter().filter_map(|(_, record)| record.as_deref());
    let restored = Catalogue::restore(7, catalogue.index(), catalogue.index(), stored).unwrap();
    assert_eq!(restored.texts(&path("acme")), texts);
}

#[test]
fn only_texts_that_have_reached_all_nodes_are_kept() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let founding = catalogue.index();
    append(&mut catalogue, [published(vec![root.revise("acme", 2, [GERMANY, BOTH])])]);
    let failing = catalogue.index();
    append(&mut catalogue, [stage(failing, &["eu-1"])]);
    assert_eq!(versions(&catalogue, "acme"), [1]);
    append(&mut catalogue, [halt(failing, false), published(vec![root.revise("acme", 4, [GERMANY, BOTH])])]);
    let passing = catalogue.index();
    append(&mut catalogue, [stage(passing, &[])]);
    let texts = catalogue.texts(&path("acme"));
    let changes: Vec<_> =
        texts.iter().map(|text| (text.version, text.origin.as_ref().unwrap().change)).collect();
    assert_eq!(changes, [(3, founding), (4, passing)]);
}

#[test]
fn texts_outlast_a_removal_until_they_are_erased() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let summary = Some(vec!["tenant acme: host `acme.example`".to_owned(), "tenant beta: added".to_owned()]);
    let erasure = |version| {
        let removal = change(vec![root.revise("acme", version, ["", ""])], true);
        Change { note: Catalogue::ERASURE_NOTE.to_owned(), ..removal }
    };
    append(&mut catalogue, [Entry::Change(Change { summary, ..erasure(2) })]);
    let removal = catalogue.index();
    assert_eq!(versions(&catalogue, "acme"), [1, 2], "only a removed document is erased");
    append(&mut catalogue, [immediate(root.revise("acme", 4, ["", ""]))]);
    assert_eq!(versions(&catalogue, "acme"), [1, 2, 4], "signing a removal again erases nothing");

    append(&mut catalogue, [Entry::Change(erasure(6))]);
    assert_eq!(versions(&catalogue, "acme"), [0; 0]);
    assert_eq!(catalogue.change_at(removal).unwrap().summary, Some(vec!["tenant beta: added".to_owned()]));
    let stored = catalogue.encode_all().into_iter().filter_map(|(_, record)| record).flatten();
    assert!(!String::from_utf8_lossy(&stored.collect::<Vec<_>>()).contains("acme.example"));
}

#[test]
fn large_texts_are_limited_by_their_size() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let list: DocumentPath = "acme/list.txt".parse().unwrap();
    for version in (1..16).step_by(2) {
        append(&mut catalogue, [immediate(root.rewrite(list.as_str(), version, |_| "x".repeat(1 << 20)))]);
    }
    assert_eq!(catalogue.texts(&list).len(), 5);
}

#[test]
fn documents_are_found_by_path_and_changes_by_document() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let revisions = vec![root.revise("new-1", 1, [BOTH, ""]), root.revise("new-2", 1, [BOTH, ""])];
    let second = revisions[1].document.clone();
    append(&mut catalogue, [published(revisions)]);
    assert_eq!(catalogue.change_with(&second).map(|change| change.index), Some(catalogue.index()));
    assert_eq!(catalogue.change_with(&root.revise("new-2", 1, [GERMANY, ""]).document), None);
    let after: Vec<_> =
        catalogue.versions_after(&path("new-1")).map(|versions| versions.path.clone()).collect();
    assert_eq!(after, [path("new-2")]);
    assert_eq!(catalogue.versions_of(&path("new-1")).unwrap().partial[0].rolling, Some(catalogue.index()));
}
