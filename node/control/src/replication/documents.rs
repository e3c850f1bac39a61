//! Applies committed entries to the catalogue, and puts its documents into force without waiting for the disk.

use std::rc::Rc;
use std::sync::Arc;

use crate::storage::history::Transaction;
use bytes::Bytes;
use graticule_node_consensus::history::{ArchivedTexts, Catalogue, DocumentsInForce, Entry, Rejection};
use graticule_node_consensus::raft::Replica;
use graticule_node_routing::placement::Placements;
use graticule_node_runtime::task::DropQueue;
use tokio::sync::{mpsc, oneshot};

use super::context::Context;
use super::moves::MoveFollower;
use crate::history::documents_disk::DocumentsDisk;
use crate::history::saved;

/// The documents of the history on this node.
pub(super) struct Documents {
    context: Rc<Context>,
    /// The same as that of the consensus.
    catalogue: Arc<Catalogue>,
    in_force: Arc<DocumentsInForce>,
    disk: Arc<DocumentsDisk>,
    /// Requests that documents be read again.
    reload: mpsc::Sender<oneshot::Sender<()>>,
    replaced: DropQueue,
    pub(super) moves: MoveFollower,
}

/// A catalogue with everything that is derived from it.
pub(super) struct Updated {
    pub(super) catalogue: Arc<Catalogue>,
    pub(super) in_force: Arc<DocumentsInForce>,
    /// `None` if they cannot have changed.
    placements: Option<Placements>,
    /// Saves what differs from the catalogue before.
    transaction: Transaction,
    /// The earlier texts that were taken out of the records in `transaction`.
    texts: Vec<ArchivedTexts>,
}

/// The indexes of entries, and whether each has had an effect.
pub(super) type EntryResults = Vec<(u64, Result<(), Rejection>)>;

impl Documents {
    pub(super) fn new(
        context: Rc<Context>,
        catalogue: Arc<Catalogue>,
        in_force: Arc<DocumentsInForce>,
        disk: Arc<DocumentsDisk>,
        reload: mpsc::Sender<oneshot::Sender<()>>,
    ) -> Self {
        share_erasures(&context, &catalogue);
        let moves = MoveFollower::new(Rc::clone(&context));
        Self { context, catalogue, in_force, disk, reload, replaced: DropQueue::default(), moves }
    }

    /// Applies the moves that were in progress when the node stopped.
    pub(super) async fn resume_moves(&mut self) {
        self.moves.follow(&self.catalogue, &self.in_force, self.disk.presentation()).await;
    }

    pub(super) fn catalogue(&self) -> &Arc<Catalogue> {
        &self.catalogue
    }

    pub(super) fn in_force(&self) -> &Arc<DocumentsInForce> {
        &self.in_force
    }

    pub(super) fn presentation(&self) -> u64 {
        self.disk.presentation()
    }

    /// Applies those of the `committed` entries that are new to a copy of the catalogue.
    pub(super) async fn prepare_entries(&self, committed: Vec<(u64, Bytes)>) -> (EntryResults, Updated) {
        let before = self.catalogue.index();
        let apply_all = move |catalogue: &mut Catalogue| -> Vec<_> {
            let new = committed.into_iter().filter(|(index, _)| *index > before);
            new.map(|(index, payload)| (index, apply_entry(catalogue, index, &payload))).collect()
        };
        self.prepare(Arc::clone(&self.catalogue), apply_all).await
    }

    /// Changes a copy of a catalogue, and selects its documents. The time for this grows with their number, so it is
    /// spent on the background thread.
    pub(super) async fn prepare<T: Send + 'static>(
        &self,
        catalogue: Arc<Catalogue>,
        change: impl FnOnce(&mut Catalogue) -> T + Send + 'static,
    ) -> (T, Updated) {
        let keys = Arc::clone(&self.context.keys);
        let previous = Arc::clone(&self.in_force);
        let changing = self.context.background.run(move || {
            let mut catalogue = Arc::unwrap_or_clone(catalogue);
            let result = change(&mut catalogue);
            let has_same_documents = catalogue.has_changed_only_counts();
            let texts = catalogue.archive_texts();
            let mut transaction = Transaction::default();
            saved::save_catalogue(&mut transaction, &mut catalogue);
            let in_force =
                if has_same_documents { previous } else { Arc::new(keys.in_force(&catalogue, &previous)) };
            let placements =
                (!has_same_documents).then(|| Placements::default().merged_shared(catalogue.placements()));
            (result, Updated { catalogue: Arc::new(catalogue), in_force, placements, transaction, texts })
        });
        match changing.await {
            Ok(prepared) => prepared,
            Err(_) => self.give_up().await,
        }
    }

    /// Frees what has been replaced, which takes long if there are many documents.
    pub(super) async fn drop_unused(&mut self) {
        if self.replaced.has_unused() {
            let mut replaced = std::mem::take(&mut self.replaced);
            let dropping = self.context.background.run(move || {
                replaced.drop_unused();
                replaced
            });
            self.replaced = dropping.await.unwrap_or_default();
        }
    }

    /// Stops this loop for good, because a node must not continue after an entry that it has not applied.
    async fn give_up<T>(&self) -> T {
        tracing::error!("cannot update the history: the computation panicked; restart this node");
        self.context.consensus.change(|consensus| consensus.set_gives_way(true));
        std::future::pending().await
    }

    /// Continues with another catalogue, and with another `replica` if the log does not lead to it.
    pub(super) async fn activate(&mut self, updated: Updated, replica: Option<Replica>) {
        let Updated { catalogue, in_force, placements, transaction, texts } = updated;
        let now = self.context.now();
        self.context.consensus.set_catalogue(Arc::clone(&catalogue), replica, transaction, texts, now);
        share_erasures(&self.context, &catalogue);
        if let Some(placements) = placements {
            share_placements(&self.context, placements);
        }
        let before = std::mem::replace(&mut self.catalogue, catalogue);
        self.replaced.push(before);
        if Arc::ptr_eq(&in_force, &self.in_force) {
            return;
        }
        let new = in_force.rejected.iter().filter(|new| !self.in_force.rejected.contains(new));
        for rejected in new {
            let path = &rejected.path;
            let version = rejected.version;
            let reason = rejected.problem.to_string();
            tracing::error!(%path, version, reason, "rejected a document because of its signature");
            self.context.count_rejected(1);
        }
        let before = std::mem::replace(&mut self.in_force, Arc::clone(&in_force));
        self.replaced.push(before);
        self.moves.follow(&self.catalogue, &in_force, self.disk.presentation() + 1).await;
        let disk = Arc::clone(&self.disk);
        let _ = self.context.background.run(move || disk.present(in_force)).await;
        // If the queue is full, the documents are about to be read in any case.
        let _ = self.reload.try_send(oneshot::channel().0);
    }
}

/// This precedes the presentation of the documents, so that nothing takes the data of a successor for erased.
fn share_erasures(context: &Context, catalogue: &Catalogue) {
    context.mesh.shared().erasure.known.send_if_modified(|known| {
        let new = catalogue.erasures();
        std::mem::replace(known, new.clone()).digest() != new.digest()
    });
}

/// This precedes the presentation of the documents too, so that no write goes to a first primary that has moved since.
fn share_placements(context: &Context, recorded: Placements) {
    let shared = context.mesh.shared();
    let changed = shared.snapshot().placements.with_history(recorded);
    if let Some(placements) = changed {
        shared.update(|snapshot| snapshot.placements = Arc::new(placements));
    }
}

pub(super) fn apply_entry(catalogue: &mut Catalogue, index: u64, payload: &[u8]) -> Result<(), Rejection> {
    match Entry::decode(payload) {
        Ok(entry) => catalogue.apply(index, &entry),
        Err(error) => {
            tracing::error!(
                index,
                error = error.to_string(),
                "cannot read an entry of the history; upgrade this node"
            );
            catalogue.skip_to(index);
            Ok(())
        }
    }
}
