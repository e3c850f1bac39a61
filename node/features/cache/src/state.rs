//! The store of responses that all workers share, and the task that sweeps it.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use graticule_node_cache_core::{Secret, Store, Sweep};
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::world::{Chance, Clock};
use rand::RngExt;
use tokio::sync::{Notify, watch};

#[derive(Debug, Default)]
pub struct ResponseCache {
    store: RwLock<Store<FetchSignal>>,
    secret: OnceLock<Secret>,
    first_use: Notify,
    /// The purges that this node has sent, and that others have yet to confirm.
    pub pending_purges: AtomicUsize,
}

/// Changes or closes when there is no more reason to wait for a fetch. It is `true` if the backends have failed.
pub type FetchSignal = watch::Receiver<bool>;

impl ResponseCache {
    pub fn read(&self) -> RwLockReadGuard<'_, Store<FetchSignal>> {
        self.store.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn write(&self) -> RwLockWriteGuard<'_, Store<FetchSignal>> {
        self.store.write().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the key of all hashes, which the first request on a route with a cache generates.
    pub fn secret(&self, random: &dyn Chance) -> Secret {
        *self.secret.get_or_init(|| {
            self.first_use.notify_one();
            Secret(random.generator().random())
        })
    }

    /// Frees purged and expired entries, and those that the `newest` documents no longer permit. Never ends.
    pub async fn sweep(&self, clock: &dyn Clock, newest: impl Fn() -> Arc<Snapshot>) {
        self.first_use.notified().await;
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
    }
}

const SWEEP_INTERVAL: Duration = Duration::from_secs(2);
