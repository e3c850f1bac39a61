//! Tests of what an erasure removes from the catalogue, and of what it spares.

use graticule_node_policy::document::with_life;
use graticule_node_policy::policy::Life;
use graticule_node_routing::quota::CountName;

use super::*;
use crate::count::{Checkpoint, Count, CountKey};
use crate::history::entry::{Change, Entry, Revision};
use crate::history::testing::{Author, BOTH, append, change, founded, immediate, mesh, node, path, tenant};
use crate::history::{RootSigners, check_change};

fn life(name: &str) -> Life {
    name.parse().unwrap()
}

fn key(tenant: &str, life_name: &str) -> CountKey {
    let name = CountName::new(tenant, &life(life_name).qualify("monthly"), Some("alice"));
    CountKey { name, start_s: 0, end_s: 60 }
}

fn counts(keys: &[CountKey]) -> Entry {
    let count = |key: &CountKey| {
        let mut count = Count::new(key.clone());
        count.record(&node("eu-1"), 7);
        count
    };
    Entry::Counts(Checkpoint { now_s: 0, counts: keys.iter().map(count).collect() })
}

fn noted(note: &str, revision: Revision) -> Entry {
    Entry::Change(Change { note: note.to_owned(), ..change(vec![revision], true) })
}

fn remove_and_erase(catalogue: &mut Catalogue, root: &Author) {
    for note in ["shop.example has left", Catalogue::ERASURE_NOTE] {
        let version = catalogue.latest_version(&path("acme")) + 1;
        append(catalogue, [noted(note, root.revise("acme", version, ["", ""]))]);
    }
}

fn succeed(catalogue: &mut Catalogue, root: &Author, life_name: Option<&str>) {
    let text = |version| {
        let contents = root.revise("acme", version, [BOTH, ""]).document.contents.unwrap();
        let text = String::from_utf8_lossy(&contents).into_owned();
        life_name.map_or_else(|| text.clone(), |name| with_life(&text, &life(name)))
    };
    let revision = root.rewrite("tenants/acme.toml", catalogue.latest_version(&path("acme")) + 1, text);
    append(catalogue, [immediate(revision)]);
}

fn stored(catalogue: &Catalogue) -> Vec<Vec<u8>> {
    catalogue.encode_all().into_iter().filter_map(|(_, record)| record).collect()
}

fn mentions(catalogue: &Catalogue, text: &str) -> bool {
    String::from_utf8_lossy(&stored(catalogue).concat()).contains(text)
}

#[test]
fn erasure_removes_counts_and_notes_of_its_tenant_only() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let keys = [key("acme", "first"), key("acme", "2"), key("acme2", "first")];
    append(&mut catalogue, [counts(&keys), noted("for beta", root.revise("beta", 1, [BOTH, ""]))]);
    assert!(catalogue.erasures().is_empty());
    remove_and_erase(&mut catalogue, &root);
    assert_eq!(keys.map(|key| catalogue.count(&key).is_some()), [false, false, true]);
    assert!(!mentions(&catalogue, "shop.example") && mentions(&catalogue, "for beta"));
    assert_eq!(catalogue.erasures().get("acme").unwrap().change, catalogue.index());
    assert!(!catalogue.has_erasable_data(&path("acme")));
}

#[test]
fn late_count_is_dropped_and_makes_nodes_erase_again_but_that_of_a_successor_stays() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    remove_and_erase(&mut catalogue, &root);
    let digest = catalogue.erasures().digest();
    succeed(&mut catalogue, &root, Some("2"));
    append(&mut catalogue, [counts(&[key("acme", "2")])]);
    assert_eq!(catalogue.erasures().digest(), digest);
    assert_eq!(
        ["first", "1", "2"].map(|name| catalogue.erasures().covers("acme", &life(name))),
        [true, true, false]
    );

    let keys = [key("acme", "first"), key("acme", "1"), key("acme", "2")];
    append(&mut catalogue, [counts(&keys)]);
    assert_eq!(keys.map(|key| catalogue.count(&key).is_some()), [false, false, true]);
    assert_ne!(catalogue.erasures().digest(), digest);
    assert_eq!(catalogue.erasures().last_entry(), catalogue.index());
}

#[test]
fn predecessors_are_erased_and_the_successor_keeps_its_texts_notes_and_counts() {
    let root = Author::new(1);
    for is_archived in [false, true] {
        let mut catalogue = founded(&root);
        assert!(!catalogue.has_erasable_predecessors(&path("acme")));
        let publish = |catalogue: &mut Catalogue, note, name| {
            let text = |version| with_life(&tenant("acme", version, BOTH), &life(name));
            let version = catalogue.latest_version(&path("acme")) + 1;
            append(catalogue, [noted(note, root.rewrite("tenants/acme.toml", version, text))]);
            if is_archived {
                catalogue.archive_texts();
            }
        };
        publish(&mut catalogue, "for the leaver", "2");
        append(&mut catalogue, [noted("the leaver goes", root.revise("acme", 4, ["", ""]))]);
        publish(&mut catalogue, "for the newcomer", "3");
        let sign_up = catalogue.index();
        publish(&mut catalogue, "", "3");
        let keys = ["first", "2", "3"].map(|name| key("acme", name));
        append(&mut catalogue, [counts(&keys)]);
        assert!(catalogue.has_erasable_predecessors(&path("acme")));

        publish(&mut catalogue, Catalogue::PREDECESSORS_NOTE, "3");
        assert_eq!(keys.map(|key| catalogue.count(&key).is_some()), [false, false, true]);
        assert_eq!(catalogue.erasures().lives("acme"), ["first", "2"].map(life).into());
        let versions: BTreeSet<_> = text_versions(catalogue.document(&path("acme")).unwrap()).collect();
        assert_eq!(versions, [6, 8, 10].into());
        assert_eq!(catalogue.change_at(sign_up).unwrap().note, "for the newcomer");
        assert!(!mentions(&catalogue, "leaver") && !catalogue.has_erasable_predecessors(&path("acme")));

        remove_and_erase(&mut catalogue, &root);
        assert_eq!(catalogue.erasures().lives("acme"), ["first", "2", "3"].map(life).into());
    }
}

#[test]
fn leader_accepts_an_erased_id_only_with_a_new_life() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    succeed(&mut catalogue, &root, Some("2"));
    remove_and_erase(&mut catalogue, &root);
    let accepted = ["", "# life: first\n", "# life: 2\n", "# life: 3\n"].map(|comment| {
        let text = |version| format!("{comment}{}", tenant("acme", version, BOTH));
        let change = change(vec![root.rewrite("tenants/acme.toml", 8, text)], false);
        check_change(&catalogue, RootSigners { mesh: &mesh(), keys: &[root.key()] }, &change).is_ok()
    });
    assert_eq!(accepted, [false, false, false, true]);
}

#[test]
fn successor_that_names_no_life_keeps_its_counts() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    remove_and_erase(&mut catalogue, &root);
    succeed(&mut catalogue, &root, None);
    let keys = [key("acme", "first"), key("acme", "found-by-a-node")];
    append(&mut catalogue, [counts(&keys)]);
    assert!(keys.iter().all(|key| catalogue.count(key).is_some()));
}

#[test]
fn records_of_an_earlier_release_are_erased_when_they_are_read() {
    let root = Author::new(1);
    for successor in [None, Some("2")] {
        let mut catalogue = founded(&root);
        append(&mut catalogue, [counts(&[key("acme", "first")])]);
        let mut records: Vec<_> = catalogue
            .records
            .values()
            .filter(|record| matches!(***record, Record::Counts { .. }))
            .cloned()
            .collect();
        remove_and_erase(&mut catalogue, &root);
        let mut erasure = catalogue.erasures().get("acme").cloned();
        // An earlier release has no list of erased lives, which means the same as an empty one.
        assert_eq!(erasure.as_mut().unwrap().lives.take(), Some(Vec::new()));
        if successor.is_some() {
            succeed(&mut catalogue, &root, successor);
        }
        records.extend(
            catalogue.records.values().filter(|record| !matches!(***record, Record::Counts { .. })).cloned(),
        );
        let encode = |record: &std::sync::Arc<Record>| {
            let mut record = Record::clone(record);
            if let Record::Document(document) = &mut record {
                document.erasure = None;
            }
            crate::codec::encode(&record)
        };
        let records: Vec<_> = records.iter().map(encode).collect();
        let index = catalogue.index();
        let restored = Catalogue::restore(7, index, index, records.iter().map(Vec::as_slice)).unwrap();
        assert_eq!(restored.erasures().get("acme").cloned(), erasure);
        assert!(!mentions(&restored, "alice"));
    }
}

#[test]
fn file_is_erased_once_it_is_removed_unless_another_tenant_names_it() {
    let root = Author::new(1);
    let mut catalogue = founded(&root);
    let naming = |id: &str, version, files: &str| {
        root.rewrite(&format!("tenants/{id}.toml"), version, |version| {
            let contents = root.revise(id, version, [BOTH, ""]).document.contents.unwrap();
            format!("{}\n[networks]\ndeny = [{files}]\n", String::from_utf8_lossy(&contents))
        })
    };
    let removal =
        |file: &str| Revision { document: root.sign(file, 3, None), fallback: root.sign(file, 4, None) };
    let files = ["gone.txt", "late.txt", "shared.txt"];
    append(
        &mut catalogue,
        files.map(|file| immediate(root.rewrite(file, 1, |_| format!("# text of {file}")))),
    );
    let all = "'file:gone.txt', 'file:late.txt', 'file:shared.txt'";
    append(&mut catalogue, [naming("acme", 2, all), naming("beta", 1, "'file:shared.txt'")].map(immediate));
    append(&mut catalogue, ["gone.txt", "shared.txt"].map(|file| immediate(removal(file))));
    let kept = |catalogue: &Catalogue| files.map(|file| mentions(catalogue, &format!("text of {file}")));

    remove_and_erase(&mut catalogue, &root);
    assert_eq!(kept(&catalogue), [false, true, true]);
    let erasure = catalogue.erasures().get("acme").unwrap();
    assert_eq!(catalogue.remaining_files(erasure).collect::<Vec<_>>(), ["late.txt"]);

    append(&mut catalogue, [immediate(removal("late.txt"))]);
    assert!(catalogue.has_erasable_data(&path("acme")));
    remove_and_erase(&mut catalogue, &root);
    assert_eq!(kept(&catalogue), [false, false, true]);
}
