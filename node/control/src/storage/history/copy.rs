//! Writes the history to a new file while the store is in use.

use std::path::PathBuf;
use std::sync::Arc;

use graticule_node_runtime::world::Disk;
use redb::{AccessGuard, ReadableTable};

use super::{Merge, Store, StoreError, StoreProblem, StoredRecords, Transaction, create, write};
use crate::storage::database::Replacement;

/// A file with nothing but the given contents, which is to replace a store.
#[derive(Debug)]
pub struct StoreCopy {
    /// The path of that store.
    path: PathBuf,
    replacement: Replacement,
}

impl StoreCopy {
    /// Writes `first` and then `records` to a file beside the store that has `base`, merged with the records there.
    pub fn write(
        disk: Arc<dyn Disk>,
        base: &StoredRecords,
        first: Transaction,
        records: impl Iterator<Item = (Vec<u8>, Option<Vec<u8>>)>,
        merge: &mut Merge<'_>,
    ) -> Result<Self, StoreError> {
        let path = base.path.as_path();
        let writing = || -> Result<_, StoreProblem> {
            let replacement = Replacement::create(disk, path, create)?;
            let mut transaction = first;
            let mut bytes = 0;
            for (key, value) in records {
                let stored = base.table.get(key.as_slice())?;
                let value = value.map(|value| merge(value, stored.as_ref().map(AccessGuard::value)));
                bytes += key.len() + value.as_ref().map_or(0, Vec::len);
                transaction.records.push((key, value));
                if bytes >= TRANSACTION_BYTES_MAX {
                    write(
                        &replacement.database,
                        [std::mem::take(&mut transaction)],
                        None,
                        &mut |value, _| value,
                    )?;
                    bytes = 0;
                }
            }
            write(&replacement.database, [transaction], None, &mut |value, _| value)?;
            Ok(replacement)
        };
        let replacement = writing().map_err(|problem| StoreError { path: path.to_owned(), problem })?;
        Ok(Self { path: path.to_owned(), replacement })
    }

    /// Adds what the store has got in the meantime. `base` are its records by now.
    pub fn catch_up(
        &mut self,
        transactions: Vec<Transaction>,
        base: &StoredRecords,
        merge: &mut Merge<'_>,
    ) -> Result<(), StoreError> {
        let written = write(&self.replacement.database, transactions, Some(base), merge);
        written.map_err(|problem| StoreError { path: self.path.clone(), problem })
    }

    /// Takes the place of the store, which must not be used any more, even after an error.
    pub fn install(self) -> Result<Store, StoreError> {
        match self.replacement.install() {
            Ok(database) => Ok(Store { path: self.path, database }),
            Err(error) => Err(StoreError { path: self.path, problem: error.into() }),
        }
    }
}

/// A large sync would delay those of the store.
const TRANSACTION_BYTES_MAX: usize = 2 << 20;
