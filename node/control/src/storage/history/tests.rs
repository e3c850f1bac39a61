//! Tests of the store in files of this machine. `simulations/tests/history_store.rs` has those with
//! crashes and damaged files.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use tempfile::TempDir;

use super::*;
use graticule_node_runtime::world::World;

/// A directory with the path of a store.
fn place() -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("history.redb");
    (directory, path)
}

fn open(path: &Path) -> Result<(Store, Contents), StoreError> {
    Store::open(&*World::system().disk, path)
}

/// Returns why a file is refused, which must not change it.
fn refusal(path: &Path) -> StoreProblem {
    let before = fs::read(path).unwrap();
    let error = open(path).unwrap_err();
    assert!(fs::read(path).unwrap() == before, "the file has changed");
    assert!(error.to_string().starts_with(path.to_str().unwrap()), "{error}");
    error.problem
}

fn text(text: &str) -> Vec<u8> {
    text.as_bytes().to_vec()
}

#[test]
fn written_transactions_are_read_when_opened_again() {
    let (_directory, path) = place();
    let (mut store, contents) = open(&path).unwrap();
    assert_eq!(contents, Contents::default());
    let log = (1..=5).map(|index| (index, text("entry"))).collect();
    let records = vec![(text("a"), Some(text("1"))), (text("b"), Some(text("2")))];
    store.write(Transaction { meta: vec![("term", text("7"))], log, records, ..Default::default() }).unwrap();
    let next = Transaction {
        remove_log_from: Some(4),
        log: vec![(4, text("other"))],
        remove_log_until: Some(3),
        records: vec![(text("a"), None), (text("c"), None)],
        ..Default::default()
    };
    store.write(next).unwrap();
    drop(store);
    let (_store, contents) = open(&path).unwrap();
    let expected = Contents {
        meta: [("term".to_owned(), text("7"))].into(),
        log: vec![(3, text("entry")), (4, text("other"))],
        records: vec![(text("b"), text("2"))],
    };
    assert_eq!(contents, expected);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn store_is_open_only_once() {
    let (_directory, path) = place();
    let (store, _) = open(&path).unwrap();
    assert!(matches!(open(&path).unwrap_err().problem, StoreProblem::InUse));
    drop(store);
    open(&path).unwrap();
}

#[test]
fn newer_format_is_refused_even_after_a_crash() {
    let (directory, path) = place();
    let (store, _) = open(&path).unwrap();
    let writing = store.database.begin_write().unwrap();
    writing.open_table(STORE).unwrap().insert(FORMAT_KEY, FORMAT + 1).unwrap();
    writing.commit().unwrap();
    // A copy of an open database is what a crash leaves.
    let crashed = directory.path().join("crashed.redb");
    fs::copy(&path, &crashed).unwrap();
    drop(store);
    for path in [path, crashed] {
        assert!(matches!(refusal(&path), StoreProblem::Newer(2)), "{}", path.display());
    }
}

#[test]
fn files_of_other_programs_are_refused() {
    let (_directory, path) = place();
    for foreign in ["x", "# A document\n", &"\0".repeat(100_000)] {
        fs::write(&path, foreign).unwrap();
        assert!(matches!(refusal(&path), StoreProblem::Damaged(_)));
    }
    fs::remove_file(&path).unwrap();
    drop(Database::create(&path).unwrap());
    assert!(matches!(refusal(&path), StoreProblem::Damaged(_)), "another database");
}

#[test]
fn open_store_can_be_peeked_at_and_stays_usable() {
    let (_directory, path) = place();
    let (mut store, _) = open(&path).unwrap();
    for value in ["1", "2"] {
        store.write(Transaction { meta: vec![("term", text(value))], ..Default::default() }).unwrap();
        let before = fs::read(&path).unwrap();
        assert_eq!(Store::peek(&*World::system().disk, &path).unwrap().meta["term"], text(value));
        assert!(fs::read(&path).unwrap() == before, "the file has changed");
    }
}
