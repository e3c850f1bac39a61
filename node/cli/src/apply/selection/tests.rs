//! Tests of the comparison of a draft with the fleet and with the base of an export.

use graticule_node_api::history::PartialVersion;

use super::*;
use crate::published::testing::{Directory, text};

/// Returns a directory with acme and beta, the fleet that has begun with it, and the base of its export.
fn exported() -> (Directory, PublishedDocuments, ExportBase) {
    let directory = Directory::new();
    directory.write(BETA, &text("beta"));
    let published = directory.found();
    let base = ExportBase::of(&published);
    (directory, published, base)
}

fn edited(id: &str, comment: &str) -> String {
    format!("{}# {comment}\n", text(id))
}

/// Describes a selection as words such as `publish:acme`.
fn select(published: &PublishedDocuments, paths: &[std::path::PathBuf], base: Option<&ExportBase>) -> String {
    let Selection { differences, joined, blocking, others, conflicts, .. } =
        Selection::of(published, &Draft::read(paths).unwrap(), base);
    let word = |verb: &str, path: &DocumentPath| {
        format!("{verb}:{}", path.as_str().replace("tenants/", "").replace(".toml", ""))
    };
    let words =
        differences.iter().map(|new| word(if new.text.is_some() { "publish" } else { "remove" }, &new.path));
    let words = words
        .chain(joined.values().flatten().map(|new| word("join", &new.path)))
        .chain(blocking.values().flatten().map(|path| word("blocked", path)))
        .chain(others.iter().map(|path| word("leave", path)))
        .chain(conflicts.iter().map(|path| word("conflict", path)));
    words.collect::<Vec<_>>().join(" ")
}

fn partial(rolling: Option<u64>, text: &str) -> PartialVersion {
    PartialVersion { rolling, version: 6, text: Some(text.to_owned()), nodes: vec!["eu-1".to_owned()] }
}

const ACME: &str = "tenants/acme.toml";
const BETA: &str = "tenants/beta.toml";

#[test]
fn export_leaves_what_only_others_have_changed_added_or_removed() {
    let (directory, mut published, base) = exported();
    published.set(ACME, None);
    published.set("tenants/gamma.toml", Some(&text("gamma")));
    directory.write(BETA, &edited("beta", "mine"));
    let paths = [directory.path("")];
    assert_eq!(select(&published, &paths, Some(&base)), "publish:beta leave:acme leave:gamma");
    assert_eq!(select(&published, &paths, None), "publish:acme publish:beta remove:gamma");
}

#[test]
fn document_that_both_have_changed_differently_is_a_conflict() {
    let (directory, mut published, base) = exported();
    published.set(ACME, Some(&edited("acme", "theirs")));
    published.set(BETA, Some(&edited("beta", "theirs")));
    directory.write(ACME, &edited("acme", "mine"));
    std::fs::remove_file(directory.path(BETA)).unwrap();
    assert_eq!(select(&published, &[directory.path("")], Some(&base)), "conflict:acme conflict:beta");
    directory.write(ACME, &edited("acme", "theirs"));
    assert_eq!(select(&published, &[directory.path(ACME)], Some(&base)), "");
}

#[test]
fn single_file_removes_nothing() {
    let (directory, published, _) = exported();
    directory.write("new.toml", &text("gamma"));
    assert_eq!(select(&published, &[directory.path("new.toml")], None), "publish:gamma");
}

#[test]
fn rollout_is_joined_if_it_has_the_same_text_and_blocks_otherwise() {
    let (directory, mut published, _) = exported();
    published.add_partial(ACME, partial(Some(9), &edited("acme", "mistake")));
    let paths = [directory.path("")];
    assert_eq!(select(&published, &paths, None), "blocked:acme");
    directory.write(ACME, &edited("acme", "mistake"));
    assert_eq!(select(&published, &paths, None), "join:acme");
}

#[test]
fn revert_of_an_interrupted_change_is_not_left_to_others() {
    let (directory, mut published, mut base) = exported();
    let paths = [directory.path("")];
    let mistake = edited("acme", "mistake");
    published.add_partial(ACME, partial(Some(9), &mistake));
    assert_eq!(select(&published, &paths, Some(&base)), "leave:acme");
    base.add_sent(vec![Difference { path: ACME.parse().unwrap(), text: Some(mistake.clone()) }]);
    assert_eq!(select(&published, &paths, Some(&base)), "blocked:acme");
    published.set(ACME, Some(&mistake));
    assert_eq!(select(&published, &paths, Some(&base)), "publish:acme");
}

#[test]
fn second_edit_after_a_publication_is_no_conflict() {
    let (directory, mut published, mut base) = exported();
    directory.write(ACME, &edited("acme", "first"));
    published.set(ACME, Some(&edited("acme", "first")));
    let draft = Draft::read(&[directory.path("")]).unwrap();
    base.settle(&published, |path| draft.desired(path));
    for text in [edited("acme", "second"), text("acme")] {
        directory.write(ACME, &text);
        assert_eq!(select(&published, &[directory.path("")], Some(&base)), "publish:acme");
    }
}

#[test]
fn file_stays_while_a_document_of_another_writer_names_it() {
    let directory = Directory::new();
    let denying = |id| format!("{}[networks]\ndeny = ['file:deny.txt']\n", text(id));
    directory.write("deny.txt", "192.0.2.0/24\n");
    directory.write(ACME, &denying("acme"));
    let mut published = directory.found();
    let base = ExportBase::of(&published);
    directory.write(ACME, &text("acme"));
    assert_eq!(select(&published, &[directory.path("")], Some(&base)), "remove:deny.txt publish:acme");
    published.set(BETA, Some(&denying("beta")));
    assert_eq!(select(&published, &[directory.path("")], Some(&base)), "publish:acme leave:beta");
}

#[test]
fn rollout_of_another_tenant_is_in_the_way_only_of_a_revert_or_of_another_text() {
    let (directory, mut published, _) = exported();
    published.add_partial(ACME, partial(Some(9), &edited("acme", "theirs")));
    let is_blocked = || {
        let draft = Draft::read(&[directory.path("")]).unwrap();
        let mut selection = Selection::of(&published, &draft, None);
        selection.leave_to_rollouts(&published, &draft, None);
        selection.obstacle().is_some()
    };
    assert!(is_blocked());
    directory.write(BETA, &edited("beta", "mine"));
    assert!(!is_blocked());
    directory.write(ACME, &edited("acme", "mine"));
    assert!(is_blocked());
}
