//! Applies committed entries to the catalogue, saves it, and puts its documents into force.

use super::Driver;
use crate::history::saved;
use crate::history::store::{Store, Transaction};
use bytes::Bytes;
use graticule_node_core::history::{Catalogue, Entry, Rejection};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;

impl Driver {
    pub(super) async fn apply(&mut self, committed: Vec<(u64, Bytes)>) {
        let before = self.parts.catalogue.index();
        let apply_all = move |catalogue: &mut Catalogue| -> Vec<_> {
            let new = committed.into_iter().filter(|(index, _)| *index > before);
            new.map(|(index, payload)| (index, apply_entry(catalogue, index, &payload))).collect()
        };
        for (index, result) in self.update_catalogue(Transaction::default(), apply_all).await {
            self.pending.applied(index, result, &self.parts.replica);
        }
        self.pending.send();
        let applied = self.parts.catalogue.index();
        self.parts.replica.compact(applied.saturating_sub(ENTRIES_KEPT), BYTES_KEPT);
    }

    /// Changes the catalogue, saves it together with `transaction`, and puts its documents into force. The time
    /// for this grows with the number of documents, so it is spent on the background thread.
    pub(super) async fn update_catalogue<T: Send + 'static>(
        &mut self,
        mut transaction: Transaction,
        change: impl FnOnce(&mut Catalogue) -> T + Send + 'static,
    ) -> T {
        let before = Arc::clone(&self.parts.catalogue);
        let changing = self.parts.background.run(move || {
            let mut catalogue = Catalogue::clone(&before);
            let result = change(&mut catalogue);
            saved::save_catalogue(&mut transaction, &mut catalogue);
            (result, catalogue, transaction)
        });
        let Some((result, catalogue, transaction)) = changing.await else {
            // A node must not continue after an entry that it has not applied.
            tracing::error!("cannot update the history: the computation panicked; restart this node");
            return std::future::pending().await;
        };
        self.parts.catalogue = Arc::new(catalogue);
        self.write(transaction).await;
        self.activate().await;
        result
    }

    /// Puts the documents of the catalogue into force, and tells other nodes about them.
    async fn activate(&mut self) {
        let (keys, catalogue) = (Arc::clone(&self.parts.keys), Arc::clone(&self.parts.catalogue));
        let (previous, disk) = (Arc::clone(&self.parts.in_force), Arc::clone(&self.parts.disk));
        let selecting = self.parts.background.run(move || {
            let in_force = keys.in_force(&catalogue, &previous);
            disk.present(&in_force);
            in_force
        });
        if let Some(in_force) = selecting.await {
            for rejected in &in_force.rejected {
                let (path, version, reason) = (&rejected.path, rejected.version, &rejected.problem);
                tracing::error!(%path, version, reason, "rejected a document because of its signature");
            }
            let known = &self.parts.in_force.rejected;
            self.count_rejected(in_force.rejected.iter().filter(|new| !known.contains(new)).count());
            self.parts.in_force = Arc::new(in_force);
            // If the queue is full, the documents are about to be read in any case.
            let _ = self.reload.try_send(oneshot::channel().0);
        }
        self.publish();
        self.announce();
    }

    /// Counts documents that were rejected because of their signatures.
    pub(super) fn count_rejected(&self, documents: usize) {
        self.mesh.shared().documents_rejected.fetch_add(documents as u64, Ordering::Relaxed);
    }

    /// Writes a transaction. While the disk fails, nothing else happens: a voter must not send what it may
    /// forget.
    pub(super) async fn write(&mut self, transaction: Transaction) {
        if transaction.is_empty() {
            return;
        }
        let (transaction, mut is_logged) = (Arc::new(transaction), false);
        loop {
            let (store, transaction) = (self.parts.store.take(), Arc::clone(&transaction));
            let (disk, path) = (Arc::clone(&self.parts.world.disk), self.parts.path.clone());
            let writing = self.parts.background.run(move || {
                // After an error, the store has to be opened again.
                let store = store.map_or_else(|| Store::open(&*disk, &path).map(|(store, _)| store), Ok);
                store.and_then(|mut store| store.write(Transaction::clone(&transaction)).map(|()| store))
            });
            match writing.await {
                Some(Err(error)) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        tracing::error!(%error, "cannot save the history; trying again");
                    }
                    tokio::time::sleep(WRITE_PAUSE).await;
                }
                Some(Ok(store)) => {
                    self.parts.store = Some(store);
                    return;
                }
                None => return,
            }
        }
    }
}

fn apply_entry(catalogue: &mut Catalogue, index: u64, payload: &[u8]) -> Result<(), Rejection> {
    match Entry::decode(payload) {
        Ok(entry) => catalogue.apply(index, &entry),
        Err(error) => {
            tracing::error!(index, error, "cannot read an entry of the history; upgrade this node");
            catalogue.skip_to(index);
            Ok(())
        }
    }
}

/// The pause after a failed write.
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// The number of applied entries that the log keeps, for voters that lag behind.
const ENTRIES_KEPT: u64 = 1_000;
/// The maximum size of these entries, in bytes.
const BYTES_KEPT: usize = 8 * 1024 * 1024;
