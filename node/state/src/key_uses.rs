//! When API keys were last used at this node.
//!
//! A worker reports a key whenever it verifies it anew, which its cache of credentials makes it do once a minute.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use graticule_node_policy::policy::{ApiKeyDigest, Life, Tenant, TenantId};
use tokio::sync::{Mutex, mpsc};

/// The reports of the workers, and the table that the control runtime makes of them.
#[derive(Debug)]
pub struct KeyUses {
    /// The current minute since 1970.
    minute: AtomicU64,
    sender: mpsc::Sender<KeyUse>,
    /// Only the task that keeps the table locks it.
    pub reports: Mutex<mpsc::Receiver<KeyUse>>,
    pub table: ArcSwap<KeyUseTable>,
}

/// A request with a listed key.
#[derive(Debug)]
pub struct KeyUse {
    pub tenant: TenantId,
    pub life: Life,
    pub key: ApiKeyDigest,
}

/// For each tenant and its life, the hour since 1970 in which each of its keys was last used.
pub type KeyUseTable = BTreeMap<(TenantId, Life), Arc<KeyHours>>;

/// Hours since 1970 by the fingerprints of keys.
pub type KeyHours = BTreeMap<u64, u64>;

impl KeyUses {
    /// Returns a number that changes when a worker has to report the keys of `tenant` again. It differs between tenants,
    /// because those with equal request policies share the entries of the cache.
    #[inline]
    pub fn round(&self, tenant: &Tenant) -> u64 {
        self.minute.load(Ordering::Relaxed).rotate_right(16) ^ std::ptr::from_ref(tenant).addr() as u64
    }

    /// Reports a key. If the queue is full, the next round does.
    pub fn report(&self, tenant: &Tenant, key: ApiKeyDigest) {
        let _ = self.sender.try_send(KeyUse { tenant: tenant.id.clone(), life: tenant.life.clone(), key });
    }

    /// Sets the time, in seconds since 1970.
    pub fn set_time(&self, now_s: u64) {
        self.minute.store(now_s / 60, Ordering::Relaxed);
    }
}

impl Default for KeyUses {
    fn default() -> Self {
        let (sender, reports) = mpsc::channel(REPORTS_MAX);
        Self { minute: AtomicU64::new(0), sender, reports: Mutex::new(reports), table: ArcSwap::default() }
    }
}

const REPORTS_MAX: usize = 65_536;
