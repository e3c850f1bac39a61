//! Saves the accounts of quotas on a thread of its own, and keeps them in memory while the disk fails.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_consensus::quota::{Bookkeeper, SavedAccount};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::Disk;
use graticule_node_storage::quotas::{QuotaStore, QuotaStoreError, StoredAccounts};
use tokio::time::{sleep, timeout};

use super::QuotaSetup;
use crate::peers::Mesh;

pub(super) struct Saver {
    /// `None` if the thread cannot be started.
    thread: Option<Background>,
    /// Only jobs of `thread` take the lock.
    writer: Arc<Mutex<Writer>>,
}

struct Writer {
    disk: Arc<dyn Disk>,
    data: PathBuf,
    node: NodeName,
    /// `None` after an error.
    store: Option<QuotaStore>,
    unwritten: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
}

impl Saver {
    /// Returns the saver, and a bookkeeper with the saved accounts; without them if they cannot be read in time.
    pub(super) async fn open(setup: &QuotaSetup, node: NodeName) -> (Self, Bookkeeper) {
        let thread = Background::start_urgent("quotas", setup.threads);
        let thread = thread
            .inspect_err(|error| tracing::error!(%error, "cannot start the thread that saves quotas"))
            .ok();
        let writer = Writer {
            disk: Arc::clone(&setup.world.disk),
            data: setup.data.clone(),
            node: node.clone(),
            store: None,
            unwritten: BTreeMap::new(),
        };
        let saver = Self { thread, writer: Arc::new(Mutex::new(writer)) };
        let generation = setup.generation;
        let now = setup.world.clock.now();
        let restoring = saver.with_writer(move |writer| {
            let (store, accounts) = writer.open()?;
            writer.store = Some(store);
            Ok(Bookkeeper::new(writer.node.clone(), generation, &accounts, now))
        });
        let restored = timeout(OPEN_TIMEOUT, restoring).await;
        let bookkeeper = restored.unwrap_or_else(|_| Err("the disk does not respond".to_owned())).unwrap_or_else(|error| {
            let path = setup.data.join(QuotaStore::FILE);
            tracing::error!(path = %path.display(), error, "cannot read the counts of quotas; continuing without them");
            Bookkeeper::new(node, generation, &[], now)
        });
        (saver, bookkeeper)
    }

    /// Saves periodically. Never returns.
    pub(super) async fn run(&self, mesh: &Mesh) {
        loop {
            sleep(if mesh.shared().quotas.is_store_failing() { RETRY_INTERVAL } else { SAVE_INTERVAL }).await;
            self.save(mesh).await;
        }
    }

    /// Writes the accounts that have changed.
    pub(super) async fn save(&self, mesh: &Mesh) {
        let is_failing = &mesh.shared().quotas.is_store_failing;
        loop {
            let take = |bookkeeper: &mut Bookkeeper| bookkeeper.take_unsaved(ACCOUNTS_PER_WRITE_MAX);
            let accounts = mesh.quotas.bookkeeper.borrow_mut().as_mut().map(take).unwrap_or_default();
            if accounts.is_empty() && !is_failing.load(Ordering::Relaxed) {
                return;
            }
            let is_last = accounts.len() < ACCOUNTS_PER_WRITE_MAX;
            let written = self.with_writer(|writer| writer.write(accounts)).await;
            match (&written, is_failing.swap(written.is_err(), Ordering::Relaxed)) {
                (Err(error), false) => tracing::error!(
                    file = QuotaStore::FILE,
                    error,
                    "cannot save the counts of quotas; keeping them in memory and retrying"
                ),
                (Ok(()), true) => tracing::info!("the counts of quotas are saved again"),
                _ => {}
            }
            if is_last || written.is_err() {
                return;
            }
        }
    }

    async fn with_writer<T: Send + 'static>(
        &self,
        job: impl FnOnce(&mut Writer) -> Result<T, QuotaStoreError> + Send + 'static,
    ) -> Result<T, String> {
        let thread = self.thread.as_ref().ok_or("there is no thread for it")?;
        let writer = Arc::clone(&self.writer);
        let result =
            thread.run(move || job(&mut writer.lock().unwrap_or_else(PoisonError::into_inner))).await;
        result.ok_or("the job has panicked")?.map_err(|error| error.to_string())
    }
}

impl Writer {
    fn open(&self) -> Result<(QuotaStore, StoredAccounts), QuotaStoreError> {
        QuotaStore::open(&*self.disk, &self.data, self.node.as_str())
    }

    fn write(&mut self, accounts: Vec<SavedAccount>) -> Result<(), QuotaStoreError> {
        self.unwritten.extend(accounts);
        let mut store = self.store.take().map_or_else(|| self.open().map(|(store, _)| store), Ok)?;
        store.write(&self.unwritten)?;
        self.unwritten.clear();
        self.store = Some(store);
        Ok(())
    }
}

const SAVE_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failed write. It is longer, because opening the file again checks all of it.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// Requests wait for the file, so this is less than they may wait.
const OPEN_TIMEOUT: Duration = Duration::from_secs(4);
const ACCOUNTS_PER_WRITE_MAX: usize = 4_096;
