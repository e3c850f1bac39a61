//! The keys of providers that this node has read from its files.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use graticule_node_policy::policy::{Provider, TenantId};
use http::HeaderValue;

#[derive(Debug, Default)]
pub struct ProviderKeys(ArcSwap<KeyTable>);

/// Keys by the names of their files. They are marked as sensitive, so `Debug` does not show them. `None` stands for a file
/// that is missing or unusable.
#[derive(Debug, Default)]
pub struct KeyTable {
    pub platform: BTreeMap<Box<str>, Option<HeaderValue>>,
    /// Only the files that exist. An unusable one must not put the tenant on the platform's account.
    pub tenants: BTreeMap<TenantId, BTreeMap<Box<str>, Option<HeaderValue>>>,
}

#[derive(Debug, Clone, Copy)]
pub struct MissingKey;

impl ProviderKeys {
    /// Returns the tenant's own key, or else the platform's; `None` if the provider needs none.
    pub fn get(&self, tenant: &TenantId, provider: &Provider) -> Result<Option<HeaderValue>, MissingKey> {
        let Some(name) = &provider.key else { return Ok(None) };
        let table = self.0.load();
        let own = table.tenants.get(tenant).and_then(|keys| keys.get(name));
        own.or_else(|| table.platform.get(name)).cloned().filter(Option::is_some).ok_or(MissingKey)
    }

    pub fn table(&self) -> Arc<KeyTable> {
        self.0.load_full()
    }

    pub fn replace(&self, table: KeyTable) {
        self.0.store(Arc::new(table));
    }
}
