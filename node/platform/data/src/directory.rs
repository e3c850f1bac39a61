//! The directory as a whole: its owner, and what is done for all stores.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures_util::future::join_all;
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::{Chance, DiskFile, World};
use parking_lot::RwLock;
use rand::RngExt;

use crate::disk_id::DiskId;
use crate::format::{Invalid, Loaded};
use crate::kind::{Foreign, Residency, StoreKind, Subject};
use crate::state_file::StateFile;
use crate::store::{Retirement, Store, StoreFault, Volume};

/// The directory that `data` in `node.toml` names. Cheap to clone.
#[derive(derive_more::Debug, Clone)]
#[debug("DataDirectory({:?})", self.path())]
pub struct DataDirectory {
    volume: Arc<Volume>,
    /// In the order of [`StoreKind::ALL`].
    stores: Arc<[Store]>,
    /// The locked file `owner`, which keeps a node of another name from taking over while this one runs.
    lock: Arc<OnceLock<Box<dyn DiskFile>>>,
    disk_id: Arc<OnceLock<DiskId>>,
    random: Arc<dyn Chance>,
}

impl DataDirectory {
    /// Touches no file. A node then [claims](Self::claim) the directory; commands that read it do not.
    pub fn new(world: &World, path: &Path, threads: Threads) -> Self {
        let volume = Arc::new(Volume {
            disk: Arc::clone(&world.disk),
            clock: Arc::clone(&world.clock),
            threads,
            replacing: RwLock::default(),
            has_news: AtomicBool::new(true),
        });
        let stores =
            StoreKind::ALL.iter().map(|kind| Store::new(Arc::clone(&volume), path.to_owned(), *kind));
        Self {
            stores: stores.collect(),
            volume,
            lock: Arc::default(),
            disk_id: Arc::default(),
            random: Arc::clone(&world.random),
        }
    }

    /// Makes a node the owner, before it opens any store. A directory without an owner is adopted as it is. Blocks.
    ///
    /// A failure is only a fault, because a node must serve requests even if its disk fails. The stores that must never
    /// be shared name their node too, which also covers directories of earlier releases and single copied files.
    pub fn claim(&self, mesh: &str, node: &str) {
        let file = self.state_file(StoreKind::Owner);
        let own = format!("{mesh} {node}");
        let loaded = file.load(OWNER_BYTES_MAX, |text| {
            let owner = text.strip_prefix(OWNER_HEADING).and_then(|rest| rest.strip_suffix('\n'));
            owner.map(str::to_owned).ok_or(Invalid::Damaged)
        });
        if let Ok(Loaded::Current(owner)) = loaded
            && owner != own
            && let Err(error) = file.store().open("").and_then(|_lock| self.take_over(&owner))
        {
            let advice = "give each node its own data directory";
            return file
                .store()
                .report_failure(&format!("cannot take over from `{owner}`: {error}; {advice}"));
        }
        file.set_now(format!("{OWNER_HEADING}{own}\n"));
        self.keep_disk_id();
        if file.store().is_saved("") {
            match file.store().open("") {
                Ok(lock) => drop(self.lock.set(lock)),
                Err(error) => tracing::debug!(%error, "cannot lock the data directory"),
            }
        }
    }

    /// Returns the id of a directory that is [claimed](Self::claim). It is new if the directory was empty or another
    /// node's. Without a usable file, it lasts only as long as the process.
    pub fn disk_id(&self) -> DiskId {
        *self.disk_id.get_or_init(|| DiskId(self.random.generator().random()))
    }

    pub fn store(&self, kind: StoreKind) -> Store {
        self.stores[kind as usize].clone()
    }

    /// Opens a store of one text file, which is not created while its text is empty.
    pub fn state_file(&self, kind: StoreKind) -> StateFile {
        StateFile::new(self.store(kind), String::new())
    }

    pub fn path(&self) -> &Path {
        self.stores[0].location().1
    }

    pub fn threads(&self) -> Threads {
        self.volume.threads
    }

    pub fn faults(&self) -> impl Iterator<Item = (StoreKind, StoreFault)> {
        self.stores.iter().filter_map(|store| Some((store.kind(), store.fault()?)))
    }

    pub fn is_hanging(&self) -> bool {
        self.stores.iter().any(Store::is_hanging)
    }

    /// Cleans up after the last process, and writes what the stores queue. Never returns.
    pub async fn run(&self) {
        let cleaning = self.for_each_store(|store| store.review().and_then(|()| store.delete_temporary()));
        tokio::join!(cleaning, join_all(self.stores.iter().map(Store::keep_flushing)));
    }

    /// Makes one attempt to write all that is queued. The stores report their failures.
    pub async fn flush(&self) {
        join_all(self.stores.iter().map(Store::flush)).await;
    }

    /// Deletes the unreadable files whose subjects may be forbidden here, and notices those that the operator has deleted.
    /// It costs nothing while there are none.
    pub async fn review(
        &self,
        has_new_rules: bool,
        is_forbidden: impl Fn(Residency, Subject<'_>) -> bool + Send + 'static,
    ) {
        let has_news = self.volume.has_news.swap(false, Ordering::Relaxed);
        if !has_news && !self.stores.iter().any(Store::has_unreadable_files) {
            return;
        }
        let reviewing = self.for_each_store(move |store| {
            let residency = store.kind().residency();
            if (has_news || has_new_rules) && residency != Residency::Anywhere {
                store.delete_unreadable(&|subject| is_forbidden(residency, subject))
            } else {
                store.review()
            }
        });
        reviewing.await;
    }

    /// After a failure, the next [`review`](Self::review) looks at everything again.
    async fn for_each_store(&self, job: impl Fn(&Store) -> io::Result<()> + Send + 'static) {
        let stores = Arc::clone(&self.stores);
        let running = self.stores[StoreKind::Owner as usize].run(move |_| {
            let results: Vec<_> = stores.iter().map(job).collect();
            results.into_iter().collect::<io::Result<()>>()
        });
        if let Err(error) = running.await {
            tracing::debug!(%error, "cannot clean up the data directory");
            self.volume.has_news.store(true, Ordering::Relaxed);
        }
    }

    fn keep_disk_id(&self) {
        let file = self.state_file(StoreKind::Disk);
        let saved = file.load_or_default(OWNER_BYTES_MAX, |text| {
            let id = text
                .strip_prefix(DISK_HEADING)
                .and_then(|rest| rest.strip_suffix('\n')?.parse::<DiskId>().ok());
            id.map(Some).ok_or(Invalid::Damaged)
        });
        match saved {
            Some(id) => _ = self.disk_id.set(id),
            None => file.set_now(format!("{DISK_HEADING}{}\n", self.disk_id())),
        }
    }

    /// The owner is written afterwards, so the next start completes this after a crash.
    fn take_over(&self, owner: &str) -> io::Result<()> {
        tracing::warn!(owner, "the data directory is that of another node; taking it over");
        for store in &*self.stores {
            match store.kind().row().foreign {
                Foreign::Delete => _ = store.remove("")?,
                Foreign::Retire if store.exists("")? => {
                    store.retire(Retirement::Foreign, &format!("it belongs to `{owner}`"))?;
                }
                Foreign::Retire | Foreign::Use => {}
            }
        }
        Ok(())
    }
}

const DISK_HEADING: &str = "graticule-disk 1\n";
const OWNER_HEADING: &str = "graticule-owner 1\n";
const OWNER_BYTES_MAX: usize = 4_096;
