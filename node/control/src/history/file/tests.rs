//! Tests of the file of the history after it was copied, damaged or deleted.

use std::fs;

use graticule_node_base::signer_key::SignerKey;
use graticule_node_consensus::history::{
    Catalogue, Change, Contents as Text, Entry, Revision, Signature, SignedDocument, VoterChange,
};
use graticule_node_consensus::raft::{Ballot, LogEntry, VoterId};
use graticule_node_data::{DataDirectory, StoreKind};
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::World;
use tempfile::TempDir;

use super::*;
use crate::history::saved;

fn catalogue(paths: &[&str]) -> Catalogue {
    let document = |path: &&str| SignedDocument {
        path: path.parse().unwrap(),
        version: 1,
        contents: Some(Text("text".into())),
        key: SignerKey::new([1; 32]),
        signature: Signature::new([2; 64]),
    };
    let mut catalogue = Catalogue::found(7, paths.iter().map(document).collect(), 1, 0);
    catalogue
        .apply(
            1,
            &Entry::Voter(VoterChange { id: 5, node: "eu-1".parse().unwrap(), is_voter: true, wanted: None }),
        )
        .unwrap();
    catalogue
}

fn log(terms: &[u64]) -> SavedLog {
    let entries = terms.iter().copied().map(LogEntry::Term).collect();
    SavedLog { ballot: Ballot { term: 9, vote: None }, entries, ..SavedLog::default() }
}

/// Returns the history of the voter eu-1.
fn whole(paths: &[&str], terms: &[u64]) -> Transaction {
    saved::save_whole(&"eu-1".parse().unwrap(), VoterId(5), log(terms), &catalogue(paths))
}

fn open(data: &TempDir, node: &str) -> (HistoryFile, SavedHistory) {
    let data = DataDirectory::new(&World::system(), data.path(), Threads::This);
    HistoryFile::open(data.store(StoreKind::History), &node.parse().unwrap()).unwrap()
}

fn written(transaction: Transaction) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    open(&data, "eu-1").0.rewrite(transaction).unwrap();
    data
}

fn without(key: &str) -> Transaction {
    let mut transaction = whole(BOTH, &[1]);
    transaction.meta.retain(|(name, _)| *name != key);
    transaction
}

const BOTH: &[&str] = &["fleet.toml", "tenants/acme.toml"];

#[test]
fn clone_keeps_the_documents_but_not_the_vote() {
    // The second is a file of release 0.2.0.
    for data in [whole(BOTH, &[1]), without("node")].map(written) {
        let (_, own) = open(&data, "eu-1");
        assert_eq!((own.id, own.log), (Some(VoterId(5)), log(&[1])));
        let (_, clone) = open(&data, "eu-2");
        assert_eq!((clone.id, clone.log), (None, SavedLog::default()));
        assert_eq!(clone.catalogue.all_active().count(), 2);
    }
}

#[test]
fn damaged_and_partial_files_are_put_aside() {
    let garbage = tempfile::tempdir().unwrap();
    fs::write(garbage.path().join(saved::FILE), "garbage").unwrap();
    for data in [garbage, written(without("id")), written(whole(&BOTH[1..], &[1]))] {
        let (mut file, saved) = open(&data, "eu-1");
        assert_eq!((saved.id, saved.catalogue.index()), (None, 0));
        assert_eq!(file.damaged(), Some(data.path().join("history.redb.damaged")));
        file.rewrite(whole(BOTH, &[1])).unwrap();
    }
}

#[test]
fn deleted_file_is_noticed_and_written_again_as_a_whole() {
    let data = written(whole(BOTH, &[1]));
    let (mut file, _) = open(&data, "eu-1");
    fs::remove_dir_all(data.path()).unwrap();
    for _ in 0..2 {
        assert!(file.write(vec![without("id")]).is_err());
    }
    file.rewrite(whole(BOTH, &[1, 2])).unwrap();
    drop(file);
    let (_, saved) = open(&data, "eu-1");
    assert_eq!(
        (saved.id, saved.log, saved.catalogue.all_active().count()),
        (Some(VoterId(5)), log(&[1, 2]), 2)
    );
}

#[test]
fn rewritten_file_has_nothing_of_what_it_contained() {
    for terms in [&[][..], &[1], &[1, 4], &[1, 2, 3, 4]] {
        let data = written(whole(BOTH, &[1, 2, 3]));
        open(&data, "eu-1").0.rewrite(whole(&BOTH[..1], terms)).unwrap();
        let (_, saved) = open(&data, "eu-1");
        assert_eq!((saved.log, saved.catalogue.all_active().count()), (log(terms), 1));
    }
}

#[test]
fn copy_has_later_writes_and_nothing_that_was_deleted() {
    let data = written(whole(&["fleet.toml", "tenants/gone.toml"], &[1]));
    let (mut file, _) = open(&data, "eu-1");
    let copy_of = |file: &mut HistoryFile| {
        let (disk, base) = file.begin_copy().unwrap();
        StoreCopy::write(disk, &base, whole(&["fleet.toml"], &[1]), std::iter::empty(), &mut merge_copied)
    };
    let outdated = copy_of(&mut file);
    file.rewrite(whole(&["fleet.toml"], &[1])).unwrap();
    assert!(file.finish_copy(outdated).is_err());

    let append = |index: usize| Transaction {
        log: vec![whole(&[], &[1, 2, 3]).log.remove(index)],
        ..Transaction::default()
    };
    let copy = copy_of(&mut file);
    file.write(vec![append(1)]).unwrap();
    file.finish_copy(copy).unwrap();
    file.write(vec![append(2)]).unwrap();
    drop(file);
    assert_eq!(open(&data, "eu-1").1.log, log(&[1, 2, 3]));
    assert_eq!(fs::read_dir(data.path()).unwrap().count(), 1);
    assert!(!String::from_utf8_lossy(&fs::read(data.path().join(saved::FILE)).unwrap()).contains("gone"));
}

/// Changes the fleet document so many times, and saves the result.
fn change_fleet(file: &mut HistoryFile, catalogue: &mut Catalogue, changes: usize) -> Result<(), StoreError> {
    let path = DocumentPath::fleet();
    for _ in 0..changes {
        let [document, fallback] = [1, 2].map(|step| SignedDocument {
            version: catalogue.latest_version(&path) + step,
            ..catalogue.active(&path).unwrap().clone()
        });
        let revisions = vec![Revision { document, fallback }];
        let change = Change {
            accepted_ms: 0,
            note: String::new(),
            revisions,
            immediate: true,
            summary: None,
            memos: None,
            forced: None,
        };
        catalogue.apply(catalogue.index() + 1, &Entry::Change(change)).unwrap();
    }
    file.archive.add(catalogue.archive_texts());
    let mut transaction = Transaction::default();
    saved::save_catalogue(&mut transaction, catalogue);
    file.write(vec![transaction])
}

#[test]
fn earlier_texts_survive_a_deleted_file_failed_writes_a_copy_and_a_restart() {
    let data = written(whole(BOTH, &[1]));
    let (mut file, SavedHistory { mut catalogue, .. }) = open(&data, "eu-1");
    let node = "eu-1".parse().unwrap();
    change_fleet(&mut file, &mut catalogue, 3).unwrap();

    fs::remove_dir_all(data.path()).unwrap();
    for _ in 0..2 {
        change_fleet(&mut file, &mut catalogue, 3).unwrap_err();
    }
    file.rewrite(saved::save_whole(&node, VoterId(5), log(&[1]), &catalogue)).unwrap();

    let (disk, base) = file.begin_copy().unwrap();
    let first = saved::save_without_records(&node, VoterId(5), log(&[1]), &catalogue);
    let copy = StoreCopy::write(disk, &base, first, catalogue.encode_each(), &mut merge_copied);
    change_fleet(&mut file, &mut catalogue, 3).unwrap();
    file.finish_copy(copy).unwrap();
    drop(file);

    let (file, SavedHistory { catalogue, .. }) = open(&data, "eu-1");
    let path = DocumentPath::fleet();
    let archived = file.texts(catalogue.archived(&path).as_slice()).unwrap();
    assert_eq!(
        (catalogue.texts(&path).len(), catalogue.texts_with(&path, &archived[0].texts).len()),
        (2, 13)
    );
}
