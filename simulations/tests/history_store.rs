//! Tests that the history on disk survives crashes and a full disk, and that damage is detected.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use graticule_node_control::storage::history::{Contents, Store, StoreProblem, Transaction};
use graticule_node_runtime::world::{Disk, DiskFile};
use graticule_sim::MemoryDisk;
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use rand::SeedableRng;
use rand::rngs::SmallRng;

const PATH: &str = "/history.redb";

/// A disk with a fault. Clones share it.
#[derive(Debug, Clone)]
struct FaultyDisk {
    disk: MemoryDisk,
    fault: Arc<Mutex<Fault>>,
}

#[derive(Debug)]
enum Fault {
    /// The host crashes at this change.
    CrashAt { change: u32, seed: u64 },
    /// No file can grow.
    Full,
}

impl FaultyDisk {
    fn new(disk: &MemoryDisk, fault: Fault) -> Self {
        Self { disk: disk.clone(), fault: Arc::new(Mutex::new(fault)) }
    }

    /// Fails if a change cannot be made.
    fn check(&self, grows: bool) -> io::Result<()> {
        match &mut *self.fault.lock().unwrap() {
            Fault::CrashAt { change: 0, .. } => return Err(io::Error::other("the host has crashed")),
            Fault::CrashAt { change, seed } => {
                *change -= 1;
                if *change == 0 {
                    self.disk.crash(&mut SmallRng::seed_from_u64(*seed));
                }
            }
            Fault::Full if grows => return Err(io::ErrorKind::StorageFull.into()),
            Fault::Full => {}
        }
        Ok(())
    }
}

#[expect(clippy::disallowed_methods, reason = "it passes calls on")]
impl Disk for FaultyDisk {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        self.disk.read(path, bytes_max)
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.check(true)?;
        self.disk.replace(path, contents)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.list(directory)
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        self.disk.stamp(path)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.create_directory(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.check(false)?;
        Ok(Box::new(FaultyFile { disk: self.clone(), file: self.disk.open(path)? }))
    }
}

#[derive(Debug)]
struct FaultyFile {
    disk: FaultyDisk,
    file: Box<dyn DiskFile>,
}

impl DiskFile for FaultyFile {
    fn read_exact_at(&self, buffer: &mut [u8], position: u64) -> io::Result<()> {
        self.file.read_exact_at(buffer, position)
    }

    fn write_all_at(&self, bytes: &[u8], position: u64) -> io::Result<()> {
        self.disk.check(position + bytes.len() as u64 > self.length()?)?;
        self.file.write_all_at(bytes, position)
    }

    fn length(&self) -> io::Result<u64> {
        self.file.length()
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.disk.check(length > self.length()?)?;
        self.file.set_length(length)
    }

    fn sync(&self) -> io::Result<()> {
        self.disk.check(false)?;
        self.file.sync()
    }
}

/// Returns what a transaction makes of some contents.
fn changed(contents: &Contents, transaction: &Transaction) -> Contents {
    let Contents { mut meta, log, records } = contents.clone();
    let mut log = BTreeMap::from_iter(log);
    let mut records = BTreeMap::from_iter(records);
    meta.extend(transaction.meta.iter().map(|(key, value)| ((*key).to_owned(), value.clone())));
    log.retain(|index, _| transaction.remove_log_from.is_none_or(|first| *index < first));
    log.extend(transaction.log.iter().cloned());
    log.retain(|index, _| transaction.remove_log_until.is_none_or(|end| *index >= end));
    for (key, value) in &transaction.records {
        match value {
            Some(value) => records.insert(key.clone(), value.clone()),
            None => records.remove(key),
        };
    }
    Contents { meta, log: log.into_iter().collect(), records: records.into_iter().collect() }
}

/// Values from nothing to several pages.
fn value() -> impl Strategy<Value = Vec<u8>> {
    (any::<u8>(), prop_oneof![0..100usize, 0..20_000usize]).prop_map(|(byte, length)| vec![byte; length])
}

fn transaction() -> impl Strategy<Value = Transaction> {
    let meta = vec((select(&["term", "vote"][..]), value()), 0..3);
    let log = vec((0..30u64, value()), 0..6);
    let records = vec((vec(0..3u8, 0..4), option::of(value())), 0..8);
    (meta, option::of(0..30u64), log, option::of(0..30u64), records).prop_map(
        |(meta, remove_log_from, log, remove_log_until, records)| Transaction {
            meta,
            remove_log_from,
            log,
            remove_log_until,
            records,
        },
    )
}

/// Opens the store with a crash at the given change, and writes a transaction. Returns the contents at
/// first, if they were read, and whether the transaction completed.
fn interrupted(disk: &MemoryDisk, fault: Fault, transaction: Transaction) -> (Option<Contents>, bool) {
    match Store::open(&FaultyDisk::new(disk, fault), Path::new(PATH)) {
        Ok((mut store, contents)) => (Some(contents), store.write(transaction).is_ok()),
        Err(_) => (None, false),
    }
}

fn contents(disk: &MemoryDisk) -> Contents {
    Store::open(disk, Path::new(PATH)).unwrap().1
}

fn record(number: u32) -> Transaction {
    let key = number.to_be_bytes().to_vec();
    Transaction { records: vec![(key, Some(vec![7; 1_000]))], ..Transaction::default() }
}

/// Returns the files of a store with two transactions: after a crash, and after it was closed.
fn files() -> [Vec<u8>; 2] {
    let disk = MemoryDisk::default();
    let (mut store, _) = Store::open(&disk, Path::new(PATH)).unwrap();
    store.write(record(1)).unwrap();
    store.write(record(2)).unwrap();
    let crashed = disk.read(Path::new(PATH), usize::MAX).unwrap();
    drop(store);
    [crashed, disk.read(Path::new(PATH), usize::MAX).unwrap()]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_crash_leaves_the_last_transaction_complete_or_undone(
        steps in vec((transaction(), 1..60u32, any::<u64>()), 1..12),
    ) {
        let disk = MemoryDisk::default();
        let mut expected = Contents::default();
        for (transaction, change, seed) in steps {
            let after = changed(&expected, &transaction);
            let (before, completed) = interrupted(&disk, Fault::CrashAt { change, seed }, transaction);
            prop_assert!(before.is_none_or(|before| before == expected));
            let left = contents(&disk);
            prop_assert!(left == after || (!completed && left == expected), "completed: {completed}");
            expected = left;
        }
    }

    #[test]
    fn equal_seeds_leave_equal_files(steps in vec((transaction(), 1..60u32, any::<u64>()), 1..6)) {
        let run = || {
            let disk = MemoryDisk::default();
            for (transaction, change, seed) in steps.clone() {
                interrupted(&disk, Fault::CrashAt { change, seed }, transaction);
            }
            disk.read(Path::new(PATH), usize::MAX).unwrap()
        };
        prop_assert!(run() == run());
    }

    #[test]
    fn damaged_files_are_refused_without_changing_them(
        crashed in any::<bool>(),
        in_header in any::<bool>(),
        position in any::<prop::sample::Index>(),
        damage in option::of(vec(any::<u8>(), 1..20)),
    ) {
        let [after_crash, closed] = files();
        let mut file = if crashed { after_crash } else { closed };
        // Damage to the flags before the 12th byte can undo the last transaction unnoticed.
        let position = 12 + position.index(if in_header { 308 } else { file.len() - 32 });
        match &damage {
            Some(bytes) => file[position..][..bytes.len()].copy_from_slice(bytes),
            None => file.truncate(position),
        }
        let disk = MemoryDisk::default();
        disk.put(PATH, file.clone());
        match Store::open(&disk, Path::new(PATH)) {
            // Not every byte of the file is in use.
            Ok((_, contents)) => prop_assert_eq!(contents.records.len(), 2),
            Err(error) => {
                prop_assert!(matches!(error.problem, StoreProblem::Damaged(_)), "{}", error);
                prop_assert!(disk.read(Path::new(PATH), usize::MAX).unwrap() == file);
            }
        }
    }
}

#[test]
fn a_full_disk_keeps_the_contents() {
    let disk = MemoryDisk::default();
    contents(&disk);
    let full = FaultyDisk::new(&disk, Fault::Full);
    let (mut store, _) = Store::open(&full, Path::new(PATH)).unwrap();
    let (failed, error) =
        (0..10_000).find_map(|number| Some((number, store.write(record(number)).err()?))).unwrap();
    assert!(
        matches!(&error.problem, StoreProblem::Io(error) if error.kind() == io::ErrorKind::StorageFull),
        "{error}"
    );
    assert!(failed > 0);
    store.write(record(failed)).unwrap_err();
    drop(store);
    let (store, contents) = Store::open(&full, Path::new(PATH)).unwrap();
    assert_eq!(contents.records.len(), failed as usize);
    drop(store);
    Store::open(&disk, Path::new(PATH)).unwrap().0.write(record(failed)).unwrap();
}
