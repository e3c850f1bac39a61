//! Stores the history on disk, in a small transactional database.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use redb::{
    AccessGuard, Database, ReadOnlyTable, ReadableDatabase, ReadableTable, StorageError, TableDefinition,
    WriteTransaction,
};

use crate::storage::database;
use graticule_node_base::BodyError;
use graticule_node_runtime::world::Disk;

mod copy;
mod error;

pub use copy::StoreCopy;
pub use error::{StoreError, StoreProblem};

/// The history on disk. Calls block until the disk responds: use it on a background thread.
///
/// After an error of [`Store::write`], open the store again to continue.
#[derive(Debug)]
pub struct Store {
    path: PathBuf,
    database: Database,
}

/// Everything that is on disk.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Contents {
    /// Single values by name.
    pub meta: BTreeMap<String, Vec<u8>>,
    /// The entries of the log, sorted by index.
    pub log: Vec<(u64, Vec<u8>)>,
    /// The records, sorted by key.
    pub records: Vec<(Vec<u8>, Vec<u8>)>,
}

/// The keys and values of the records, sorted by key.
pub type Records<'r> = dyn Iterator<Item = (Vec<u8>, Vec<u8>)> + 'r;

/// Returns the value to store for a record, given its new value and the stored one.
pub type Merge<'m> = dyn FnMut(Vec<u8>, Option<&[u8]>) -> Vec<u8> + 'm;

/// The records of a store at one moment. Any thread can read them while the store is open.
#[derive(Debug)]
pub struct StoredRecords {
    path: PathBuf,
    table: ReadOnlyTable<&'static [u8], &'static [u8]>,
}

/// The value of a record, which can have megabytes, without a copy.
#[derive(derive_more::Debug)]
#[debug("StoredValue {{ .. }}")]
pub struct StoredValue<'s>(AccessGuard<'s, &'static [u8]>);

impl AsRef<[u8]> for StoredValue<'_> {
    fn as_ref(&self) -> &[u8] {
        self.0.value()
    }
}

impl StoredRecords {
    /// Returns the value of a record.
    pub fn get(&self, key: &[u8]) -> Result<Option<StoredValue<'_>>, StoreError> {
        let value = self
            .table
            .get(key)
            .map_err(|error| StoreError { path: self.path.clone(), problem: error.into() })?;
        Ok(value.map(StoredValue))
    }
}

/// Changes that are written in one transaction, all or none, in the order of the fields.
#[derive(Debug, Default, Clone)]
pub struct Transaction {
    /// Values to set.
    pub meta: Vec<(&'static str, Vec<u8>)>,
    /// Removes log entries from this index on.
    pub remove_log_from: Option<u64>,
    /// Log entries to add or replace.
    pub log: Vec<(u64, Vec<u8>)>,
    /// Removes log entries before this index.
    pub remove_log_until: Option<u64>,
    /// Records to set, or to remove if the value is `None`.
    pub records: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

impl Transaction {
    /// Returns whether the transaction changes nothing.
    pub fn is_empty(&self) -> bool {
        let Self { meta, remove_log_from, log, remove_log_until, records } = self;
        let removes = remove_log_from.is_some() || remove_log_until.is_some();
        meta.is_empty() && log.is_empty() && records.is_empty() && !removes
    }
}

impl Contents {
    fn with(self, records: &mut Records<'_>) -> Self {
        Self { records: records.collect(), ..self }
    }

    /// Returns the transaction that turns these contents into those that `whole` writes to an empty store. It leaves
    /// out what is equal, so that it needs little room on a disk that is nearly full. The store skips equal records itself.
    pub fn changes_to(&self, mut whole: Transaction) -> Transaction {
        whole.meta.retain(|(key, value)| self.meta.get(*key) != Some(value));
        let wanted: BTreeSet<_> = whole.records.iter().map(|(key, _)| key).collect();
        let obsolete = self.records.iter().filter(|(key, _)| !wanted.contains(key));
        let obsolete: Vec<_> = obsolete.map(|(key, _)| (key.clone(), None)).collect();
        whole.records.extend(obsolete);
        let first = whole.log.first().map_or(0, |(index, _)| *index);
        let retained = self.log.iter().filter(|(index, _)| *index >= first);
        let equal = retained.zip(&whole.log).take_while(|(old, new)| old == new).count();
        whole.log.drain(..equal);
        Transaction { remove_log_from: Some(first + equal as u64), remove_log_until: Some(first), ..whole }
    }
}

impl Store {
    /// Opens the store at `path` and reads its contents. Creates it if the file is missing or empty. A
    /// file that is refused is not changed.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<(Self, Contents), StoreError> {
        Self::open_with(disk, path, |contents, records| Ok(contents.with(records)))
    }

    /// Like [`open`](Self::open), but leaves the values of the records empty.
    pub fn open_keys(disk: &dyn Disk, path: &Path) -> Result<(Self, Contents), StoreError> {
        Self::open_with(disk, path, |contents, _| Ok(contents))
    }

    /// Like [`open`](Self::open), and holds only one record in memory at a time. `decode` gets the records apart from
    /// the other contents, which have only their keys. If it fails, the store counts as damaged.
    pub fn open_with<T>(
        disk: &dyn Disk,
        path: &Path,
        decode: impl FnOnce(Contents, &mut Records<'_>) -> Result<T, BodyError>,
    ) -> Result<(Self, T), StoreError> {
        let opened = database::open(disk, path, create, |database| read(database, decode));
        let (database, contents) = opened.map_err(|problem| StoreError { path: path.to_owned(), problem })?;
        Ok((Self { path: path.to_owned(), database }, contents))
    }

    /// Reads the contents without locking or changing the file. A write during the call can make it appear damaged.
    pub fn peek(disk: &dyn Disk, path: &Path) -> Result<Contents, StoreError> {
        let copy = disk.read(path, PEEKED_BYTES_MAX).map_err(StoreProblem::Io);
        let read_all = |database: &Database| read(database, |contents, records| Ok(contents.with(records)));
        let contents = copy.and_then(|copy| database::read_copy(copy, read_all));
        contents.map_err(|problem| StoreError { path: path.to_owned(), problem })
    }

    /// Writes a transaction, which is durable when this returns. After an error, the file contains either
    /// all of its changes or none.
    pub fn write(&mut self, transaction: Transaction) -> Result<(), StoreError> {
        self.write_all([transaction], None, &mut |value, _| value)
    }

    /// Like [`write`](Self::write), for several transactions in order, which become durable together. Each
    /// record is merged with that in `base`, or else with the one that it replaces.
    pub fn write_all(
        &mut self,
        transactions: impl IntoIterator<Item = Transaction>,
        base: Option<&StoredRecords>,
        merge: &mut Merge<'_>,
    ) -> Result<(), StoreError> {
        let written = write(&self.database, transactions, base, merge);
        written.map_err(|problem| StoreError { path: self.path.clone(), problem })
    }

    /// Returns the records as they are now.
    pub fn records(&self) -> Result<StoredRecords, StoreError> {
        let open = || -> Result<_, StoreProblem> { Ok(self.database.begin_read()?.open_table(RECORDS)?) };
        let table = open().map_err(|problem| StoreError { path: self.path.clone(), problem })?;
        Ok(StoredRecords { path: self.path.clone(), table })
    }
}

/// Creates the tables of an empty store.
fn create(writing: &WriteTransaction) -> Result<(), redb::Error> {
    writing.open_table(STORE)?.insert(FORMAT_KEY, FORMAT)?;
    writing.open_table(META)?;
    writing.open_table(LOG)?;
    writing.open_table(RECORDS)?;
    Ok(())
}

fn read<T>(
    database: &Database,
    decode: impl FnOnce(Contents, &mut Records<'_>) -> Result<T, BodyError>,
) -> Result<T, StoreProblem> {
    let reading = database.begin_read()?;
    let format = reading.open_table(STORE)?.get(FORMAT_KEY)?.map_or(0, |format| format.value());
    if format > FORMAT {
        return Err(StoreProblem::Newer(format));
    }
    let meta = reading.open_table(META)?;
    let log = reading.open_table(LOG)?;
    let records = reading.open_table(RECORDS)?;
    let meta = meta.iter()?.map(|entry| entry.map(|(key, value)| (key.value().into(), value.value().into())));
    let log = log.iter()?.map(|entry| entry.map(|(index, value)| (index.value(), value.value().into())));
    let keys = records.iter()?.map(|entry| entry.map(|(key, _)| (key.value().into(), Vec::new())));
    let contents = Contents {
        meta: meta.collect::<Result<_, StorageError>>()?,
        log: log.collect::<Result<_, StorageError>>()?,
        records: keys.collect::<Result<_, StorageError>>()?,
    };
    let mut outcome = Ok(());
    let decoded = decode(
        contents,
        &mut records.iter()?.map_while(|entry| {
            let (key, value) = entry.map_err(|error| outcome = Err(error)).ok()?;
            Some((key.value().to_vec(), value.value().to_vec()))
        }),
    );
    // An error of the disk ends the records early, whatever `decode` makes of that.
    outcome?;
    decoded.map_err(StoreProblem::Damaged)
}

fn write(
    database: &Database,
    transactions: impl IntoIterator<Item = Transaction>,
    base: Option<&StoredRecords>,
    merge: &mut Merge<'_>,
) -> Result<(), StoreProblem> {
    let writing = database::begin_write(database)?;
    transactions.into_iter().try_for_each(|transaction| change_tables(&writing, transaction, base, merge))?;
    Ok(writing.commit()?)
}

fn change_tables(
    writing: &WriteTransaction,
    transaction: Transaction,
    base: Option<&StoredRecords>,
    merge: &mut Merge<'_>,
) -> Result<(), StoreProblem> {
    let mut meta = writing.open_table(META)?;
    for (key, value) in transaction.meta {
        meta.insert(key, value.as_slice())?;
    }
    let mut log = writing.open_table(LOG)?;
    if let Some(first) = transaction.remove_log_from {
        log.retain_in(first.., |_, _| false)?;
    }
    for (index, entry) in transaction.log {
        log.insert(index, entry.as_slice())?;
    }
    if let Some(end) = transaction.remove_log_until {
        log.retain_in(..end, |_, _| false)?;
    }
    let mut records = writing.open_table(RECORDS)?;
    for (key, value) in transaction.records {
        let Some(value) = value else {
            records.remove(key.as_slice())?;
            continue;
        };
        let in_base = base.map(|base| base.table.get(key.as_slice())).transpose()?.flatten();
        let replaced = records.get(key.as_slice())?;
        let stored = replaced.as_ref().map(AccessGuard::value);
        let value = merge(value, in_base.as_ref().map(AccessGuard::value).or(stored));
        if stored != Some(value.as_slice()) {
            drop(replaced);
            records.insert(key.as_slice(), value.as_slice())?;
        }
    }
    Ok(())
}

/// Values of the store itself.
const STORE: TableDefinition<&str, u64> = TableDefinition::new("store");
const META: TableDefinition<&str, &[u8]> = TableDefinition::new("meta");
const LOG: TableDefinition<u64, &[u8]> = TableDefinition::new("log");
const RECORDS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("records");
const PEEKED_BYTES_MAX: usize = 1 << 30;
const FORMAT_KEY: &str = "format";
/// The newest format that this version reads, and the one that it writes.
const FORMAT: u64 = 1;

#[cfg(test)]
mod tests;
