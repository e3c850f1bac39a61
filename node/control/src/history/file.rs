//! `history.redb` of one node. The file can be damaged, deleted or copied from another node, also while this
//! one runs; it never ends up with half a history.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::storage::history::{Store, StoreCopy, StoreError, StoreProblem, StoredRecords, Transaction};
use graticule_gossip_core::NodeName;
use graticule_node_consensus::history::{ArchivedTexts, DocumentPath, TextArchive, TextQuery};
use graticule_node_consensus::raft::SavedLog;
use graticule_node_data as data;
use graticule_node_runtime::world::Disk;

use super::saved::{Damage, SavedHistory};

/// The file of the history. Its calls block until the disk responds.
#[derive(Debug)]
pub(crate) struct HistoryFile {
    pub(crate) place: data::Store,
    /// `None` after an error, until everything is written again.
    store: Option<Store>,
    /// What was written since a copy began, while that copy can still replace the file.
    journal: Option<Vec<Transaction>>,
    /// The store whose file was deleted, until its earlier texts are written again.
    deleted: Option<Store>,
    pub(crate) archive: TextArchive,
}

impl HistoryFile {
    /// Opens the file, and returns what `node` may use of it.
    pub(crate) fn open(place: data::Store, node: &NodeName) -> Result<(Self, SavedHistory), StoreError> {
        // Reading no bytes succeeds only if the file is absent or empty.
        let is_missing = place.read("", 0).is_ok();
        let mut file =
            Self { place, store: None, journal: None, deleted: None, archive: TextArchive::default() };
        let saved = match file.read() {
            Ok(saved) => saved,
            // On a full disk, the history is kept in memory.
            Err(StoreError { problem: StoreProblem::Io(error), .. })
                if is_missing && error.kind() == std::io::ErrorKind::StorageFull =>
            {
                SavedHistory::default()
            }
            Err(error) => return Err(error),
        };
        Ok((file, owned_by(saved, node)))
    }

    fn read(&mut self) -> Result<SavedHistory, StoreError> {
        let (store, mut saved) = self.open_store(|disk, path| {
            Store::open_with(disk, path, |contents, records| {
                Ok(check_whole(SavedHistory::read_with(&contents, records.map(|(_, record)| record))?)?)
            })
        })?;
        self.store = Some(store);
        self.archive = std::mem::take(&mut saved.archive);
        Ok(saved)
    }

    /// Returns the path of a damaged file that was put aside, if there is one.
    pub(crate) fn damaged(&self) -> Option<PathBuf> {
        Some(self.place.damaged_path()).filter(|aside| self.place.location().0.stamp(aside).is_ok())
    }

    /// Writes changes. After an error, only [`rewrite`](Self::rewrite) succeeds.
    pub(crate) fn write(&mut self, transactions: Vec<Transaction>) -> Result<(), StoreError> {
        self.write_merged(transactions, None)
    }

    /// Takes earlier texts from `base` if there is one, and otherwise from the file.
    fn write_merged(
        &mut self,
        transactions: Vec<Transaction>,
        base: Option<&StoredRecords>,
    ) -> Result<(), StoreError> {
        let closed = || StoreProblem::Io(std::io::Error::other("an earlier write has failed"));
        let mut store = self.store.take().ok_or_else(|| self.error(closed()))?;
        self.journal.take_if(|journal| journal.len() >= JOURNAL_TRANSACTIONS_MAX);
        if let Some(journal) = &mut self.journal {
            journal.extend(transactions.iter().cloned());
        }
        store.write_all(transactions, base, &mut |record, stored| self.archive.merge(record, stored))?;
        // Writing to a deleted file succeeds.
        if let Err(error) = self.place.location().0.stamp(&self.place.path("")) {
            self.deleted = (error.kind() == std::io::ErrorKind::NotFound).then_some(store);
            return Err(self.error(StoreProblem::Io(error)));
        }
        self.store = Some(store);
        self.archive.finish_save();
        Ok(())
    }

    /// Answers the first queries, as many as fill a page.
    pub(crate) fn texts(&self, queries: &[TextQuery]) -> Result<Vec<ArchivedTexts>, StoreError> {
        let records = self.records()?;
        self.archive.page(queries, |key| records.get(key))
    }

    fn records(&self) -> Result<StoredRecords, StoreError> {
        self.store
            .as_ref()
            .ok_or_else(|| self.other_error("it cannot be saved; see the log of the node"))?
            .records()
    }

    /// Makes the file contain exactly `whole`, whatever it contains now.
    pub(crate) fn rewrite(&mut self, whole: Transaction) -> Result<(), StoreError> {
        self.store = None;
        self.journal = None;
        // It gets one attempt, because it keeps its lock and its room on the disk.
        let deleted = self.deleted.take();
        let base = deleted.as_ref().map(Store::records).transpose()?;
        let (store, contents) = self.open_store(Store::open_keys)?;
        self.store = Some(store);
        self.write_merged(vec![contents.changes_to(whole)], base.as_ref())
    }

    /// Begins to remember all writes for a copy of the present contents. Returns the present records.
    pub(crate) fn begin_copy(&mut self) -> Result<(Arc<dyn Disk>, StoredRecords), StoreError> {
        let records = self.records()?;
        self.journal = Some(Vec::new());
        Ok((self.place.location().0, records))
    }

    /// Continues in the file of a copy, if that was written. Returns the former store, which takes long to close.
    pub(crate) fn finish_copy(
        &mut self,
        copy: Result<StoreCopy, StoreError>,
    ) -> Result<Option<Store>, StoreError> {
        let journal = self.journal.take();
        let mut copy = copy?;
        let (Some(journal), Some(_)) = (journal, &self.store) else {
            return Err(self.other_error("it has changed too much while it was copied"));
        };
        copy.catch_up(journal, &self.records()?, &mut merge_copied)?;
        let former = self.store.take();
        self.store = Some(copy.install()?);
        Ok(former)
    }

    fn other_error(&self, problem: &str) -> StoreError {
        self.error(StoreProblem::Io(std::io::Error::other(problem)))
    }

    fn open_store<T>(
        &self,
        open: impl Fn(&dyn Disk, &Path) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        let opened = self.place.open_database(
            |disk, _| open(disk, &self.place.path("")).map_err(|error| error.problem),
            |problem| matches!(problem, StoreProblem::Damaged(_)),
        );
        opened.map_err(|problem| self.error(problem))
    }

    fn error(&self, problem: StoreProblem) -> StoreError {
        StoreError { path: self.place.path(""), problem }
    }
}

/// Gives a record for a copy of the file its earlier texts.
pub(crate) fn merge_copied(record: Vec<u8>, stored: Option<&[u8]>) -> Vec<u8> {
    TextArchive::default().merge(record, stored)
}

/// Refuses what release 0.2.0 has left behind if the file was deleted while it ran: only the later changes.
fn check_whole(saved: SavedHistory) -> Result<SavedHistory, Damage> {
    let is_whole = saved.id.is_some() && saved.catalogue.latest_version(&DocumentPath::fleet()) > 0;
    if saved.catalogue.index() > 0 && !is_whole {
        return Err(Damage::Partial);
    }
    Ok(saved)
}

/// Drops the vote and the log if they are those of another node. The documents are the same on all nodes.
fn owned_by(saved: SavedHistory, node: &NodeName) -> SavedHistory {
    // Files of release 0.2.0 name their node only if it is or was a voter.
    let voter = saved.catalogue.voters().find(|voter| saved.id.is_some_and(|id| id.0 == voter.id));
    let stored_node = saved.node.clone().or_else(|| voter.map(|voter| voter.node.to_string()));
    match stored_node {
        Some(stored_node) if stored_node == node.as_str() => return saved,
        Some(stored_node) => tracing::warn!(
            owner = stored_node,
            "the history in the data directory is that of another node; continuing with its documents, but not as a voter"
        ),
        // It is becoming a voter.
        None if saved.log != SavedLog::default() => return saved,
        None => {}
    }
    SavedHistory { catalogue: saved.catalogue, ..SavedHistory::default() }
}

const JOURNAL_TRANSACTIONS_MAX: usize = 100_000;

#[cfg(test)]
mod tests;
