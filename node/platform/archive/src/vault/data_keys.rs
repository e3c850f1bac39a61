//! The keys of a tenant's sections in bundles. Each has a random name, so nodes that create one at the same time
//! overwrite nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Vault;
use crate::cipher::{Secret, random};
use crate::error::{ArchiveError, Result};
use crate::tenant::{DataClass, TenantLife, Written};

#[derive(Clone)]
pub(crate) struct DataKey {
    pub(crate) id: u64,
    pub(crate) secret: Secret,
    read_at: Instant,
}

#[derive(Default)]
pub(crate) struct KeyCache(Mutex<BTreeMap<(TenantLife, DataClass, u64), DataKey>>);

impl Vault {
    /// Returns any key of the tenant, or a new one; `None` if nothing may be written.
    pub(crate) async fn key_for_writing(
        &self,
        tenant: &TenantLife,
        class: DataClass,
    ) -> Result<Option<DataKey>> {
        if !self.may_write(tenant, class) {
            return Ok(None);
        }
        if let Some(key) = self.keys.get(tenant, class, None) {
            return Ok(Some(key));
        }
        for entry in self.storage.list(&tenant.object(class, DATA_KEYS)).await? {
            let Some(id) = id_of(&entry.name) else { continue };
            match self.key_for_reading(tenant, class, id).await {
                // One damaged key must not keep the data of all tenants from being saved.
                Ok(None) | Err(ArchiveError::Damaged { .. } | ArchiveError::Newer { .. }) => {}
                result => return result,
            }
        }
        let id = u64::from_be_bytes(random()?);
        let secret = random::<32>()?.to_vec();
        let written = self.put_tenant(tenant, class, &name_of(id), secret.clone()).await?;
        Ok((written == Written::Stored).then(|| self.keys.insert(tenant, class, id, secret)))
    }

    /// Returns `None` if the key is deleted, or has to be.
    pub(crate) async fn key_for_reading(
        &self,
        tenant: &TenantLife,
        class: DataClass,
        id: u64,
    ) -> Result<Option<DataKey>> {
        if !self.may_keep(tenant, class) {
            return Ok(None);
        }
        if let Some(key) = self.keys.get(tenant, class, Some(id)) {
            return Ok(Some(key));
        }
        let secret = self.get(&tenant.object(class, &name_of(id))).await?;
        Ok(secret.map(|secret| self.keys.insert(tenant, class, id, secret)))
    }
}

impl KeyCache {
    pub(crate) fn forget(&self, must_go: impl Fn(&TenantLife, DataClass) -> bool) {
        self.0.lock().retain(|(tenant, class, _), _| !must_go(tenant, *class));
    }

    fn get(&self, tenant: &TenantLife, class: DataClass, id: Option<u64>) -> Option<DataKey> {
        let range =
            (tenant.clone(), class, id.unwrap_or(0))..=(tenant.clone(), class, id.unwrap_or(u64::MAX));
        let is_fresh = |key: &&DataKey| class == DataClass::Anywhere || key.read_at.elapsed() < AGE_MAX;
        self.0.lock().range(range).map(|(_, key)| key).find(is_fresh).cloned()
    }

    fn insert(&self, tenant: &TenantLife, class: DataClass, id: u64, secret: Vec<u8>) -> DataKey {
        let key = DataKey { id, secret: Secret(secret), read_at: Instant::now() };
        let mut keys = self.0.lock();
        if keys.len() == CACHED_MAX {
            keys.pop_first();
        }
        keys.insert((tenant.clone(), class, id), key.clone());
        key
    }
}

fn name_of(id: u64) -> String {
    format!("{DATA_KEYS}/{id:016x}")
}

fn id_of(name: &str) -> Option<u64> {
    u64::from_str_radix(name.rsplit_once('/')?.1, 16).ok()
}

pub(crate) const DATA_KEYS: &str = "data-keys";
const CACHED_MAX: usize = 500_000;
/// A node that was cut off while a tenant left the region and returned does not know that its key was deleted.
const AGE_MAX: Duration = Duration::from_mins(10);
