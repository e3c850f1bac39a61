//! The store of responses that all workers share, and the task that sweeps it.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use graticule_node_cache_core::{Absences, Arena, Extent, Memory, Secret, Store, Sweep};
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::FairThreads;
use graticule_node_runtime::world::{Chance, Clock};
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rand::RngExt;
use tokio::sync::watch;

#[derive(Debug, Default)]
pub struct ResponseCache {
    store: RwLock<Store<FetchSignal>>,
    arena: Arc<SharedArena>,
    secret: OnceLock<Secret>,
    is_used: watch::Sender<bool>,
    /// Only the control runtime locks it, and before the store.
    pub(crate) absences: Mutex<Absences>,
    pub(crate) absence_news: watch::Sender<()>,
    /// The purges that this node has sent, and that others have refused so far.
    pub pending_purges: AtomicUsize,
    /// The purges that it keeps for nodes that were away.
    pub missed_purges: AtomicUsize,
    /// They make the compressed copies of stored bodies.
    pub encoder_threads: FairThreads<TenantId>,
}

/// It is locked when a response is stored or freed, also while the store is locked, but never the other way round.
#[derive(Debug, Default)]
struct SharedArena(Mutex<Arena>);

/// Changes or closes when there is no more reason to wait for a fetch. It is `true` if the backends have failed.
pub type FetchSignal = watch::Receiver<bool>;

impl ResponseCache {
    pub fn read(&self) -> RwLockReadGuard<'_, Store<FetchSignal>> {
        self.store.read()
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, Store<FetchSignal>> {
        self.store.write()
    }

    /// Returns the memory for heads and bodies.
    pub fn memory(&self) -> Arc<dyn Memory> {
        Arc::<SharedArena>::clone(&self.arena)
    }

    /// Shrinks the arena if the store's tables need its part of the limit, as they do for many small entries.
    pub fn trim(&self) {
        let spare_bytes = self.read().spare_bytes();
        self.arena.0.lock().trim(spare_bytes);
    }

    /// Returns the key of all hashes, which the first request on a route with a cache generates.
    pub fn secret(&self, random: &dyn Chance) -> Secret {
        *self.secret.get_or_init(|| {
            self.is_used.send_replace(true);
            Secret(random.generator().random())
        })
    }

    /// Waits for the first request on a route with a cache.
    pub async fn until_used(&self) {
        // Cannot fail, because `self` holds the sender.
        let _ = self.is_used.subscribe().wait_for(|is_used| *is_used).await;
    }

    /// Frees purged and expired entries, and those that the `newest` documents no longer permit, and overwrites
    /// their memory. Never ends.
    pub async fn sweep(&self, clock: &dyn Clock, newest: impl Fn() -> Arc<Snapshot>) {
        self.until_used().await;
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            self.sweep_once(clock, &newest).await;
        }
    }

    /// Like [`sweep`](Self::sweep), but looks at each entry only once, and at once.
    pub async fn sweep_once(&self, clock: &dyn Clock, newest: impl Fn() -> Arc<Snapshot>) {
        let mut sweep = Sweep::default();
        while self.write().sweep(&mut sweep, &newest().policy, clock.now()) {
            tokio::task::yield_now().await;
        }
        let mut position = Some(0);
        while let Some(from) = position {
            position = self.arena.0.lock().wipe(from);
            tokio::task::yield_now().await;
        }
    }
}

impl Memory for SharedArena {
    fn take(&self, bytes: usize) -> Extent {
        self.0.lock().take(bytes)
    }

    fn give_back(&self, extent: Extent) {
        self.0.lock().give_back(extent);
    }
}

const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
