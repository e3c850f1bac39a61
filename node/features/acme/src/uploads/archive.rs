//! What the archive keeps of uploads: those with their keys, and removals, which outrank the copies of other regions.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_acme_core::{Upload, UploadStore};
use graticule_node_archive::{DataClass, TenantLife};
use graticule_node_control::mirror::{FileId, Mirror, MirroredFiles, MirroredStore};
use graticule_node_policy::policy::Policy;
use tokio::time::{sleep, timeout};

use super::state::State;
use super::{Uploads, files};

struct UploadFiles<'s> {
    state: &'s mut State,
    now: u64,
}

impl Uploads {
    /// Waits a little for the archive. Returns whether it still lacks a tenant's last change, which it should have.
    pub async fn is_unarchived(self: &Arc<Self>, tenant: &str) -> bool {
        let waiting = async {
            loop {
                let (mirror, tenant) = (Arc::clone(&self.mirror), tenant.to_owned());
                let checking = self.with(move |state, _| {
                    let file = state.store.get(&tenant).and_then(|upload| archived(&state.store, upload));
                    file.is_none_or(|(id, digest)| mirror.has_saved(&id, digest))
                });
                if checking.await == Some(true) {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        self.shared.archive().is_some() && timeout(ARCHIVE_WAIT_MAX, waiting).await.is_err()
    }

    /// Returns whether a tenant's upload may still come from the archive. Call this on a background thread.
    pub(crate) fn awaits(&self, policy: &Policy, tenant: &str) -> bool {
        file_id(policy, &self.region, tenant).is_some_and(|id| self.mirror.awaits(&id))
    }
}

impl MirroredStore for Uploads {
    const FOLDER: &'static str = "uploads";
    const CLASS: DataClass = DataClass::Receiving;
    const MIRRORS_DELETIONS: bool = true;
    const CONCURRENT_FILES_MAX: usize = 32;

    fn mirror(&self) -> &Arc<Mirror> {
        &self.mirror
    }

    async fn with_files<T: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&mut dyn MirroredFiles) -> T + Send + 'static,
    ) -> Option<T> {
        self.on_thread(move |state, now| job(&mut UploadFiles { state, now })).await
    }
}

impl MirroredFiles for UploadFiles<'_> {
    fn digests(&self) -> Vec<(FileId, u64)> {
        let store = &self.state.store;
        store.all().filter_map(|upload| archived(store, upload)).collect()
    }

    fn wants(&self, id: &FileId) -> bool {
        self.tenant_of(id).is_some()
    }

    fn export(&self, id: &FileId) -> io::Result<Option<(u64, Vec<u8>)>> {
        let upload = self.tenant_of(id).and_then(|tenant| self.state.store.get(tenant));
        Ok(upload.and_then(|upload| Some((upload.archived_digest()?, files::encode(upload)))))
    }

    fn import(&mut self, id: &FileId, contents: &[u8]) -> io::Result<bool> {
        let found = self.tenant_of(id).zip(files::decode(contents).ok());
        let Some((tenant, upload)) = found.filter(|(tenant, upload)| *tenant == upload.tenant) else {
            return Ok(false);
        };
        let (region, counter) = (self.state.store.region().clone(), upload.counter);
        self.state.merge(&region, upload, self.now);
        Ok(self.state.store.has_whole(tenant, counter))
    }
}

impl UploadFiles<'_> {
    fn tenant_of<'i>(&self, id: &'i FileId) -> Option<&'i str> {
        let store = &self.state.store;
        let tenant = id.tenant.as_ref()?.id.as_str();
        (file_id(store.policy(), store.region(), tenant)? == *id).then_some(tenant)
    }
}

/// Returns the file and the digest of an upload that belongs in this region's archive.
fn archived(store: &UploadStore, upload: &Upload) -> Option<(FileId, u64)> {
    file_id(store.policy(), store.region(), &upload.tenant).zip(upload.archived_digest())
}

/// Returns `None` unless `region` may have the tenant's key.
fn file_id(policy: &Policy, region: &RegionName, tenant: &str) -> Option<FileId> {
    let tenant = policy.tenant(policy.tenant_by_id(&tenant.parse().ok()?)?)?;
    let is_permitted = UploadStore::check_region(policy, &tenant.id, region).is_ok();
    is_permitted.then(|| FileId { tenant: Some(TenantLife::of(tenant)), name: "certificate".to_owned() })
}

const ARCHIVE_WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
