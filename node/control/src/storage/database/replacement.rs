//! A new file that takes the place of a database.
//!
//! redb leaves deleted data in free pages, in the unused parts of others, and in the keys of branches. Only a file that
//! has never had the data is free of it.

use std::cmp::Ordering;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use graticule_node_runtime::world::Disk;
use redb::{
    Database, Key, ReadTransaction, ReadableDatabase, ReadableTable, TableDefinition, TableError, Value,
    WriteTransaction,
};

use super::{begin_write, open};

/// A database beside the one that it is to replace. Its file is deleted if it is dropped before that.
#[derive(Debug)]
pub struct Replacement {
    pub database: Database,
    file: TemporaryFile,
}

#[derive(Debug)]
struct TemporaryFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    original: PathBuf,
}

impl Replacement {
    /// Creates a database with the tables of `create`, in the place of any that a crash has left.
    pub fn create(
        disk: Arc<dyn Disk>,
        original: &Path,
        create: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<Self, redb::Error> {
        let file =
            TemporaryFile { disk, path: original.with_added_extension("new"), original: original.to_owned() };
        match file.disk.remove(&file.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        let (database, ()) = open(&*file.disk, &file.path, create, |_| Ok::<_, redb::Error>(()))?;
        Ok(Self { database, file })
    }

    /// Makes a table equal to that in `source`. It writes only what differs, in transactions of a limited size.
    pub fn mirror<K: Key + 'static, V: Value + 'static>(
        &self,
        source: &ReadTransaction,
        definition: TableDefinition<K, V>,
    ) -> Result<(), redb::Error> {
        let source = match source.open_table(definition) {
            Err(TableError::TableDoesNotExist(_)) => return Ok(()),
            opened => opened?,
        };
        let mut writing = begin_write(&self.database)?;
        let target = match self.database.begin_read()?.open_table(definition) {
            Err(TableError::TableDoesNotExist(_)) => None,
            opened => Some(opened?),
        };
        let mut wanted = source.iter()?;
        let mut present = target.as_ref().map(ReadableTable::iter).transpose()?.into_iter().flatten();
        let mut new = wanted.next().transpose()?;
        let mut old = present.next().transpose()?;
        loop {
            let mut table = writing.open_table(definition)?;
            let mut changes = 0;
            while changes < CHANGES_PER_TRANSACTION_MAX {
                let order = match (&new, &old) {
                    (None, None) => break,
                    (Some(_), None) => Ordering::Less,
                    (None, Some(_)) => Ordering::Greater,
                    (Some((new, _)), Some((old, _))) => {
                        K::compare(K::as_bytes(&new.value()).as_ref(), K::as_bytes(&old.value()).as_ref())
                    }
                };
                match (order, &new, &old) {
                    (Ordering::Equal, Some((_, new)), Some((_, old)))
                        if V::as_bytes(&new.value()).as_ref() == V::as_bytes(&old.value()).as_ref() => {}
                    (Ordering::Greater, _, Some((key, _))) => {
                        table.remove(key.value())?;
                        changes += 1;
                    }
                    (_, Some((key, value)), _) => {
                        table.insert(key.value(), value.value())?;
                        changes += 1;
                    }
                    _ => break,
                }
                if order.is_le() {
                    new = wanted.next().transpose()?;
                }
                if order.is_ge() {
                    old = present.next().transpose()?;
                }
            }
            drop(table);
            if changes > 0 || target.is_none() {
                writing.commit()?;
            }
            if changes < CHANGES_PER_TRANSACTION_MAX {
                return Ok(());
            }
            writing = begin_write(&self.database)?;
        }
    }

    /// Gives the file the name of the original. After an error, either of the two may have that name.
    pub fn install(self) -> Result<Database, redb::Error> {
        self.file.disk.rename(&self.file.path, &self.file.original)?;
        Ok(self.database)
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        // It is missing if it was installed. After any other error, the next replacement removes it.
        let _ = self.disk.remove(&self.path);
    }
}

/// A large sync would delay those of other files.
const CHANGES_PER_TRANSACTION_MAX: usize = 20_000;
