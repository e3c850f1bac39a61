//! Applies committed entries to the catalogue, and puts its documents into force without waiting for the disk.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_consensus::history::replica::Replica;
use graticule_node_consensus::history::{Catalogue, DocumentsInForce, Entry, Rejection};
use tokio::sync::oneshot;

use super::Driver;
use crate::history::saved;
use crate::history::store::Transaction;

/// A catalogue with everything that is derived from it.
pub(super) struct Updated {
    pub(super) catalogue: Arc<Catalogue>,
    in_force: Arc<DocumentsInForce>,
    /// Saves what differs from the catalogue before.
    transaction: Transaction,
}

impl Driver {
    pub(super) async fn apply_committed(&mut self) {
        let committed = self.consensus.read(|consensus| consensus.committed.clone());
        let count = committed.len();
        if count == 0 {
            return;
        }
        let before = self.catalogue.index();
        let apply_all = move |catalogue: &mut Catalogue| -> Vec<_> {
            let new = committed.into_iter().filter(|(index, _)| *index > before);
            new.map(|(index, payload)| (index, apply_entry(catalogue, index, &payload))).collect()
        };
        let (results, updated) = self.prepare(Arc::clone(&self.catalogue), apply_all).await;
        if !results.is_empty() {
            self.activate(updated, None).await;
        }
        self.consensus.change(|consensus| {
            consensus.committed.drain(..count);
            for (index, result) in results {
                self.pending.applied(index, &result, &consensus.replica);
            }
            consensus.replica.compact(self.catalogue.index().saturating_sub(ENTRIES_KEPT), BYTES_KEPT);
        });
    }

    /// Changes a copy of a catalogue, and selects its documents. The time for this grows with their number, so it is
    /// spent on the background thread.
    pub(super) async fn prepare<T: Send + 'static>(
        &self,
        catalogue: Arc<Catalogue>,
        change: impl FnOnce(&mut Catalogue) -> T + Send + 'static,
    ) -> (T, Updated) {
        let keys = Arc::clone(&self.keys);
        let previous = Arc::clone(&self.in_force);
        let changing = self.background.run(move || {
            let mut catalogue = Arc::unwrap_or_clone(catalogue);
            let result = change(&mut catalogue);
            let mut transaction = Transaction::default();
            saved::save_catalogue(&mut transaction, &mut catalogue);
            let in_force = Arc::new(keys.in_force(&catalogue, &previous));
            (result, Updated { catalogue: Arc::new(catalogue), in_force, transaction })
        });
        match changing.await {
            Some(prepared) => prepared,
            None => self.give_up().await,
        }
    }

    /// Stops this loop for good, because a node must not continue after an entry that it has not applied.
    async fn give_up<T>(&self) -> T {
        tracing::error!("cannot update the history: the computation panicked; restart this node");
        self.consensus.change(|consensus| consensus.gives_way = true);
        std::future::pending().await
    }

    /// Continues with another catalogue, and with another `replica` if the log does not lead to it.
    pub(super) async fn activate(&mut self, updated: Updated, replica: Option<Replica>) {
        let Updated { catalogue, in_force, transaction } = updated;
        let now = self.now();
        self.consensus.change(|consensus| {
            consensus.catalogue = Arc::clone(&catalogue);
            if let Some(replica) = replica {
                consensus.replica = replica;
                consensus.committed.clear();
                consensus.saves.rewrite();
            }
            consensus.saves.push(transaction);
            consensus.announce(&self.mesh, now);
        });
        let new = in_force.rejected.iter().filter(|new| !self.in_force.rejected.contains(new));
        for rejected in new {
            let path = &rejected.path;
            let version = rejected.version;
            let reason = &rejected.problem;
            tracing::error!(%path, version, reason, "rejected a document because of its signature");
            self.count_rejected(1);
        }
        self.catalogue = catalogue;
        self.in_force = Arc::clone(&in_force);
        let disk = Arc::clone(&self.disk);
        self.background.run(move || disk.present(&in_force)).await;
        // If the queue is full, the documents are about to be read in any case.
        let _ = self.reload.try_send(oneshot::channel().0);
        self.publish();
    }

    /// Counts documents that were rejected because of their signatures.
    pub(super) fn count_rejected(&self, documents: usize) {
        self.mesh.shared().counters.documents_rejected.fetch_add(documents as u64, Ordering::Relaxed);
    }
}

pub(super) fn apply_entry(catalogue: &mut Catalogue, index: u64, payload: &[u8]) -> Result<(), Rejection> {
    match Entry::decode(payload) {
        Ok(entry) => catalogue.apply(index, &entry),
        Err(error) => {
            tracing::error!(index, error, "cannot read an entry of the history; upgrade this node");
            catalogue.skip_to(index);
            Ok(())
        }
    }
}

/// The number of applied entries that the log keeps, for voters that lag behind.
const ENTRIES_KEPT: u64 = 1_000;
/// The maximum size of these entries, in bytes.
const BYTES_KEPT: usize = 8 * 1024 * 1024;
