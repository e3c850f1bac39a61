//! Moves usage from the queue to the store, and keeps it while the disk fails.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::{fmt, io};

use graticule_node_runtime::world::{Disk, World};
use graticule_node_state::{NodeState, UsageQueue};
use graticule_node_storage::usage::{Batch, Origin, UsageError, UsageStore};
use graticule_node_telemetry::usage::Amounts;
use rand::Rng;
use rand::rngs::SmallRng;

/// Owns the store of a running node. Its calls block until the disk responds.
pub(super) struct Writer {
    disk: Arc<dyn Disk>,
    data: PathBuf,
    queue: Arc<UsageQueue>,
    origin: Origin,
    records_max: u64,
    random: SmallRng,
    /// `None` before the first use, and after an error.
    store: Option<UsageStore>,
    /// The batch that may or may not be on disk. It is repeated unchanged until a write succeeds.
    unconfirmed: Option<Batch>,
    /// Whether the records that an earlier process has left open are completed.
    has_recovered: bool,
    /// Whether the store was full at the last write.
    is_full: bool,
    /// The lost amounts that the log already mentions.
    logged_loss: Amounts,
    /// Knows which tenants are erased. It is set by the first erasure.
    pub(super) shared: Option<Arc<NodeState>>,
    /// Whether an erased tenant has got usage since the last erasure began.
    pub(super) has_late_usage: bool,
}

impl Writer {
    pub(super) fn new(
        world: &World,
        data: &Path,
        queue: Arc<UsageQueue>,
        origin: Origin,
        records_max: u64,
    ) -> Self {
        Self {
            disk: Arc::clone(&world.disk),
            data: data.to_owned(),
            queue,
            origin,
            records_max,
            random: world.random.generator(),
            store: None,
            unconfirmed: None,
            has_recovered: false,
            is_full: false,
            logged_loss: Amounts::default(),
            shared: None,
            has_late_usage: false,
        }
    }

    /// Writes all queued usage, and completes the records of periods that have ended.
    pub(super) fn save(&mut self) {
        let saved = self.write_unconfirmed().and_then(|()| {
            let (mut usage, now_s) = self.queue.take();
            if let Some(erased) = self.shared.as_deref().map(NodeState::erased_lives) {
                self.has_late_usage |=
                    usage.forget_consumers(|key| erased.covers(key.tenant.as_str(), &key.life));
            }
            self.unconfirmed = Some(Batch { id: self.random.next_u64(), usage, now_s });
            self.write_unconfirmed()
        });
        match (&saved, self.queue.is_failing.swap(saved.is_err(), Ordering::Relaxed)) {
            (Err(error), false) => tracing::error!(
                path = %self.data.join(UsageStore::FILE).display(), %error,
                "cannot save usage; keeping it in memory and retrying"
            ),
            (Ok(()), true) => tracing::info!("usage is saved again"),
            _ => {}
        }
        self.log_limits();
    }

    /// Saves for the last time, and closes the file. Usage that cannot be saved is logged.
    pub(super) fn finish(&mut self) {
        self.save();
        self.store = None;
        let unconfirmed = self.unconfirmed.take();
        let (queued, _) = self.queue.take();
        let mut unsaved = Amounts::default();
        for (_, _, amounts) in
            unconfirmed.iter().flat_map(|batch| batch.usage.entries()).chain(queued.entries())
        {
            unsaved += amounts;
        }
        if unsaved != Amounts::default() {
            let Amounts { requests, bytes_up, bytes_down, .. } = unsaved;
            tracing::error!(
                requests,
                bytes_up,
                bytes_down,
                tokens = unsaved.model.tokens(),
                "stopping with usage that could not be saved"
            );
        }
    }

    /// Runs `call` with the store, which is opened first if necessary.
    pub(super) fn with_store<T>(
        &mut self,
        call: impl FnOnce(&mut UsageStore) -> Result<T, UsageError>,
    ) -> Result<T, UsageError> {
        let mut store = self.take_store()?;
        let result = call(&mut store);
        if matches!(result, Ok(_) | Err(UsageError::UnknownCursor)) {
            self.keep_store(store);
        }
        result
    }

    fn write_unconfirmed(&mut self) -> Result<(), UsageError> {
        let mut store = self.take_store()?;
        if let Some(batch) = &self.unconfirmed {
            self.queue.lose(store.write(batch, &self.origin, &mut self.random)?);
        }
        self.unconfirmed = None;
        self.keep_store(store);
        Ok(())
    }

    /// Takes the store, so that an error or a panic closes it.
    fn take_store(&mut self) -> Result<UsageStore, UsageError> {
        if let Some(store) = self.store.take() {
            return Ok(store);
        }
        self.disk.create_directory(&self.data)?;
        let mut store = self.open_own_store()?;
        if !self.has_recovered {
            // The file may be a backup, whose open records were exported later. If they got more usage,
            // their ids would mark it as a duplicate.
            store.complete_all()?;
            self.has_recovered = true;
        }
        Ok(store)
    }

    /// Opens the store. One that was copied from another node is put aside: that node exports its records, and
    /// adds to those that are open.
    fn open_own_store(&self) -> Result<UsageStore, UsageError> {
        loop {
            let mut store = UsageStore::open(&*self.disk, &self.data, self.records_max)?;
            let Some(stored_node) = store.bind(&self.origin.node)? else { return Ok(store) };
            drop(store);
            let is_free = |directory: &PathBuf| self.disk.stamp(&directory.join(UsageStore::FILE)).is_err();
            let mut directories =
                (1..=ASIDE_MAX).map(|number| self.data.join(format!("other-node-{number}")));
            let directory = directories
                .find(is_free)
                .ok_or_else(|| io::Error::other("remove the directories other-node-*"))?;
            self.disk.create_directory(&directory)?;
            self.disk.rename(&self.data.join(UsageStore::FILE), &directory.join(UsageStore::FILE))?;
            tracing::error!(
                owner = stored_node, directory = %directory.display(),
                "put the usage records of another node aside; delete them if this machine is a clone, or run \
                 `graticule usage export FILE --data DIRECTORY` if the node was renamed"
            );
        }
    }

    fn keep_store(&mut self, store: UsageStore) {
        self.queue.unexported.store(store.unexported(), Ordering::Relaxed);
        self.store = Some(store);
    }

    fn log_limits(&mut self) {
        let is_full = self.queue.unexported.load(Ordering::Relaxed) >= self.records_max;
        if !std::mem::replace(&mut self.is_full, is_full) && is_full {
            tracing::warn!(
                records = self.records_max,
                "usage.records_max is reached; new records cover several periods until `graticule usage export` runs"
            );
        }
        let lost = self.queue.lost();
        if std::mem::replace(&mut self.logged_loss, lost) != lost {
            let Amounts { requests, bytes_up, bytes_down, .. } = lost;
            tracing::error!(
                requests,
                bytes_up,
                bytes_down,
                tokens = lost.model.tokens(),
                "usage was lost since the start, because a table is full"
            );
        }
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("data", &self.data).finish_non_exhaustive()
    }
}

/// The maximum number of stores of other nodes that are kept.
const ASIDE_MAX: usize = 100;

#[cfg(test)]
mod tests;
