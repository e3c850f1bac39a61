//! Erases tenants from the usage records of a running node, in steps between which it goes on saving.

use std::io;
use std::path::Path;
use std::sync::Arc;

use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::Disk;
use graticule_node_state::NodeState;
use graticule_node_storage::usage::{ErasureCursor, UsageError};

use super::UsageLog;

impl UsageLog {
    /// Removes the totals of erased tenants and the consumers from their records, also from the free pages of the file
    /// in the directory `data`. That is copied on `thread`.
    pub async fn erase(
        &self,
        shared: &Arc<NodeState>,
        disk: Arc<dyn Disk>,
        data: &Path,
        thread: &Background,
    ) -> Result<(), UsageError> {
        let own = Arc::clone(shared);
        let saving = self.with_writer(move |writer| {
            writer.shared = Some(own);
            writer.save();
            writer.has_late_usage = false;
        });
        saving.await.ok_or_else(panicked)?;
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
            next = step.await.ok_or_else(panicked)??;
        }
        let snapshot = self.with_store(|store| store.snapshot()).await.ok_or_else(panicked)??;
        let data = data.to_owned();
        let copy = thread.run(move || snapshot.copy(disk, &data)).await.ok_or_else(panicked)??;
        self.with_store(move |store| store.replace_file(copy)).await.ok_or_else(panicked)?
    }

    /// Returns whether records of erased tenants were exported or have got usage since they were last erased.
    pub async fn needs_erasure(&self) -> bool {
        let asking = self.with_writer(|writer| {
            writer.has_late_usage || writer.with_store(|store| store.has_residue()).is_ok_and(|has| has)
        });
        self.queue.is_writable() && asking.await == Some(true)
    }
}

fn panicked() -> UsageError {
    io::Error::other("the thread for it has panicked").into()
}
