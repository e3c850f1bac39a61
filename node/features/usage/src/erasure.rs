//! Erases tenants from the usage records of a running node, in steps between which it goes on saving.

use std::io;
use std::sync::Arc;

use crate::store::{ErasureCursor, UsageError, UsageStore};
use graticule_node_data::{DataDirectory, ErasureRound, Store, StoreKind};
use graticule_node_runtime::task::Panicked;
use graticule_node_state::NodeState;

use super::UsageLog;

/// Has erasures reach the usage records: those of `log`, those from before `[usage]` was removed, and those put aside.
pub fn register_erasure(data: &DataDirectory, shared: &Arc<NodeState>, log: Option<&UsageLog>) {
    // The writer has the store, so a strong reference from there would keep its file open for ever.
    let parts =
        log.map(|log| (Arc::clone(&log.queue), Arc::downgrade(&log.writer), Arc::clone(&log.background)));
    data.store(StoreKind::Usage).on_erasure(shared, move |shared, file, round| {
        let log = parts.clone().and_then(|(queue, writer, background)| {
            Some(UsageLog { queue, writer: writer.upgrade()?, background, disks: Arc::default() })
        });
        async move {
            if let Some(log) = &log {
                log.erase(&shared, &file, &round).await.map_err(io::Error::other)?;
            }
            let unused = log.is_none().then(|| file.clone());
            round
                .run(move || {
                    file.retired()?.iter().chain(&unused).try_for_each(|file| erase_unused(file, &shared))
                })
                .await
        }
    });
}

fn erase_unused(file: &Store, shared: &NodeState) -> io::Result<()> {
    if !file.exists("")? {
        return Ok(());
    }
    let erased = shared.erased_lives();
    let (disk, _) = file.location();
    let erasing = file.open_database(
        |_, data| UsageStore::erase_unused(Arc::clone(&disk), data, &|id, life| erased.covers(id, life)),
        UsageError::is_damage,
    );
    erasing.map_err(io::Error::other)
}

impl UsageLog {
    /// Removes the totals of erased tenants and the consumers from their records, also from the free pages of the file.
    async fn erase(
        &self,
        shared: &Arc<NodeState>,
        file: &Store,
        round: &ErasureRound,
    ) -> Result<(), UsageError> {
        let own = Arc::clone(shared);
        let saving = self.with_writer(move |writer| {
            writer.shared = Some(own);
            writer.save();
            writer.has_late_usage = false;
        });
        saving.await.map_err(panicked)?;
        if !self.queue.is_writable() {
            return Err(io::Error::other("it cannot be saved; see the log of the node").into());
        }
        let mut next = Some(ErasureCursor::default());
        while let Some(cursor) = next {
            let shared = Arc::clone(shared);
            let step = self.with_store(move |store| {
                let erased = shared.erased_lives();
                store.erase_some(cursor, &|id, life| erased.covers(id, life))
            });
            next = step.await.map_err(panicked)??;
        }
        let snapshot = self.with_store(|store| store.snapshot()).await.map_err(panicked)??;
        let (disk, data) = file.location();
        let data = data.to_owned();
        let copy = round.thread.run(move || snapshot.copy(disk, &data)).await.map_err(panicked)??;
        self.with_store(move |store| store.replace_file(copy)).await.map_err(panicked)?
    }

    /// Returns whether records of erased tenants were exported or have got usage since they were last erased.
    pub async fn needs_erasure(&self) -> bool {
        let asking = self.with_writer(|writer| {
            writer.has_late_usage || writer.with_store(|store| store.has_residue()).is_ok_and(|has| has)
        });
        self.queue.is_writable() && asking.await == Ok(true)
    }
}

fn panicked(_: Panicked) -> UsageError {
    io::Error::other("the thread for it has panicked").into()
}
