//! Stores what a node has spent of quotas.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use graticule_node_runtime::world::Disk;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction};

use crate::storage::database::{self, Replacement};

/// The accounts of one node on disk. After an error, open the store again to continue.
#[derive(Debug)]
pub struct QuotaStore(Database);

/// The keys and values of all accounts.
pub type StoredAccounts = Vec<(Vec<u8>, Vec<u8>)>;

/// What is wrong with the file.
#[derive(Debug, thiserror::Error)]
pub enum QuotaStoreError {
    #[error("has format {0}, but this version of graticule supports only {FORMAT}; install a newer version")]
    Newer(u64),
    #[error(transparent)]
    Database(redb::Error),
}

impl<E: Into<redb::Error>> From<E> for QuotaStoreError {
    fn from(error: E) -> Self {
        Self::Database(error.into())
    }
}

impl QuotaStoreError {
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Database(error) if database::is_damage(error))
    }
}

impl QuotaStore {
    /// The name of the file in the data directory.
    pub const FILE: &str = "quotas.redb";

    /// Opens or creates the store of `node` in the directory `data`. One that was copied from another node is
    /// emptied, because that node reports its counts itself.
    pub fn open(disk: &dyn Disk, data: &Path, node: &str) -> Result<(Self, StoredAccounts), QuotaStoreError> {
        let create = |writing: &WriteTransaction| create(writing, node);
        let (database, accounts) =
            database::open(disk, &data.join(Self::FILE), create, |database| read(database, node))?;
        if accounts.is_none() {
            let writing = database::begin_write(&database)?;
            writing.open_table(ACCOUNTS)?.retain(|_, _| false)?;
            create(&writing)?;
            writing.commit()?;
        }
        Ok((Self(database), accounts.unwrap_or_default()))
    }

    /// Sets accounts, or removes those without a value. They are durable when this returns.
    pub fn write(&mut self, changes: &BTreeMap<Vec<u8>, Option<Vec<u8>>>) -> Result<(), QuotaStoreError> {
        let writing = database::begin_write(&self.0)?;
        let mut accounts = writing.open_table(ACCOUNTS)?;
        for (key, value) in changes {
            match value {
                Some(value) => accounts.insert(key.as_slice(), value.as_slice())?,
                None => accounts.remove(key.as_slice())?,
            };
        }
        drop(accounts);
        Ok(writing.commit()?)
    }

    /// Continues in a new file that has never had the accounts with erased keys.
    pub fn without(
        self,
        disk: Arc<dyn Disk>,
        data: &Path,
        node: &str,
        is_erased: impl Fn(&[u8]) -> bool,
    ) -> Result<Self, QuotaStoreError> {
        let replacement = Replacement::create(disk, &data.join(Self::FILE), |writing| create(writing, node))?;
        let writing = database::begin_write(&replacement.database)?;
        let mut kept = writing.open_table(ACCOUNTS)?;
        for entry in self.0.begin_read()?.open_table(ACCOUNTS)?.iter()? {
            let (key, value) = entry?;
            if !is_erased(key.value()) {
                kept.insert(key.value(), value.value())?;
            }
        }
        drop(kept);
        writing.commit()?;
        Ok(Self(replacement.install()?))
    }
}

fn create(writing: &WriteTransaction, node: &str) -> Result<(), redb::Error> {
    writing.open_table(STORE)?.insert("format", FORMAT)?;
    writing.open_table(OWNER)?.insert("node", node)?;
    writing.open_table(ACCOUNTS)?;
    Ok(())
}

/// Returns the accounts, unless they are those of another node.
fn read(database: &Database, node: &str) -> Result<Option<StoredAccounts>, QuotaStoreError> {
    let reading = database.begin_read()?;
    let format = reading.open_table(STORE)?.get("format")?.map_or(0, |format| format.value());
    if format > FORMAT {
        return Err(QuotaStoreError::Newer(format));
    }
    if reading.open_table(OWNER)?.get("node")?.is_none_or(|owner| owner.value() != node) {
        return Ok(None);
    }
    let accounts = reading.open_table(ACCOUNTS)?;
    let accounts =
        accounts.iter()?.map(|entry| entry.map(|(key, value)| (key.value().into(), value.value().into())));
    Ok(Some(accounts.collect::<Result<_, _>>()?))
}

const STORE: TableDefinition<&str, u64> = TableDefinition::new("store");
const OWNER: TableDefinition<&str, &str> = TableDefinition::new("owner");
const ACCOUNTS: TableDefinition<&[u8], &[u8]> = TableDefinition::new("accounts");
const FORMAT: u64 = 1;

#[cfg(test)]
mod tests {
    use graticule_node_runtime::world::World;

    use super::*;

    #[test]
    fn accounts_are_read_again_only_by_their_node() {
        let data = tempfile::tempdir().unwrap();
        let open = |node| QuotaStore::open(&*World::system().disk, data.path(), node).unwrap();
        let (mut store, _) = open("eu-1");
        store.write(&[(vec![1], Some(vec![7])), (vec![2], Some(vec![8]))].into()).unwrap();
        store.write(&[(vec![2], None)].into()).unwrap();
        drop(store);
        assert_eq!(open("eu-1").1, [(vec![1], vec![7])]);
        for node in ["clone", "eu-1"] {
            assert!(open(node).1.is_empty());
        }
    }

    #[test]
    fn erased_account_is_nowhere_in_the_file_and_later_writes_last() {
        let data = tempfile::tempdir().unwrap();
        let disk = World::system().disk;
        let (mut store, _) = QuotaStore::open(&*disk, data.path(), "eu-1").unwrap();
        store.write(&[(b"alice".to_vec(), Some(vec![7])), (b"bob".to_vec(), Some(vec![8]))].into()).unwrap();
        let mut store = store.without(Arc::clone(&disk), data.path(), "eu-1", |key| key == b"alice").unwrap();
        store.write(&[(b"carol".to_vec(), Some(vec![9]))].into()).unwrap();
        drop(store);
        let file = std::fs::read(data.path().join(QuotaStore::FILE)).unwrap();
        assert!(!String::from_utf8_lossy(&file).contains("alice"));
        let (_, accounts) = QuotaStore::open(&*disk, data.path(), "eu-1").unwrap();
        assert_eq!(accounts, [(b"bob".to_vec(), vec![8]), (b"carol".to_vec(), vec![9])]);
    }

    #[test]
    fn damaged_file_is_an_error() {
        let data = tempfile::tempdir().unwrap();
        std::fs::write(data.path().join(QuotaStore::FILE), [7; 5_000]).unwrap();
        let error = QuotaStore::open(&*World::system().disk, data.path(), "eu-1").unwrap_err();
        assert!(error.is_damage(), "{error}");
    }
}
