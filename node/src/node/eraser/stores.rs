//! Everything in which a node keeps data of a tenant after its removal, and how each is erased.
//!
//! Whatever else is kept for tenants has to follow the policy, and must not be in a database.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_acme::{Acme, Uploads};
use graticule_node_cache_purge::Purger;
use graticule_node_calls::CallLog;
use graticule_node_consensus::history::DocumentPath;
use graticule_node_control::usage::UsageLog;
use graticule_node_evidence::Recorder;
use graticule_node_policy::policy::TenantId;
use graticule_node_portal::NameStore;
use graticule_node_runtime::task::{Background, Threads};
use graticule_node_runtime::world::{Disk, World};
use graticule_node_state::NodeState;
use graticule_node_storage::usage::UsageStore;
use graticule_node_webhooks::Webhooks;
use tokio::time::sleep;

/// The handles of the stores. An optional one is `None` while its feature is off.
pub(in crate::node) struct Stores {
    pub(in crate::node) shared: Arc<NodeState>,
    pub(in crate::node) world: World,
    pub(in crate::node) region: RegionName,
    /// The data directory.
    pub(in crate::node) data: PathBuf,
    /// The directory of the documents.
    pub(in crate::node) documents: PathBuf,
    pub(in crate::node) threads: Threads,
    pub(in crate::node) acme: Option<Arc<Acme>>,
    pub(in crate::node) uploads: Arc<Uploads>,
    pub(in crate::node) calls: Option<Arc<CallLog>>,
    pub(in crate::node) evidence: Option<Arc<Recorder>>,
    pub(in crate::node) usage: Option<UsageLog>,
    pub(in crate::node) webhooks: Arc<Webhooks>,
    pub(in crate::node) portal_names: Arc<NameStore>,
    pub(in crate::node) purger: Arc<Purger>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Store {
    /// Cached responses and metrics.
    Memory,
    Certificates,
    Uploads,
    Calls,
    Symptoms,
    Webhooks,
    KeyUses,
    /// The names of applications, and the reasons for their access.
    PortalNames,
    MissedPurges,
    /// What crashes have left, and the documents from before the history.
    Leftovers,
    Quotas,
    Usage,
    /// The usage records that were put aside, or that the node no longer adds to.
    UnusedUsage,
    /// The secrets and texts without which the leaves of records cannot be read.
    Evidence,
    History,
}

impl Store {
    /// Those that need no room on the disk come first.
    pub(super) const ALL: &[Self] = &[
        Self::Memory,
        Self::Certificates,
        Self::Uploads,
        Self::PortalNames,
        Self::Calls,
        Self::Symptoms,
        Self::Webhooks,
        Self::KeyUses,
        Self::MissedPurges,
        Self::Leftovers,
        Self::Quotas,
        Self::Usage,
        Self::UnusedUsage,
        Self::Evidence,
        Self::History,
    ];
}

/// One pass over the stores.
pub(super) struct Round<'r> {
    pub(super) stores: &'r Arc<Stores>,
    pub(super) thread: &'r Arc<Background>,
    /// The ids that were erased since the last round, in their order. Some may have a successor.
    pub(super) tenants: Arc<[TenantId]>,
}

impl Round<'_> {
    /// Erases each of the stores, and leaves those in the list that have failed. The error is that of the first.
    pub(super) async fn erase(&self, stores: &mut Vec<Store>) -> Result<(), String> {
        let mut result = Ok(());
        for store in std::mem::take(stores) {
            let erased = Box::pin(self.erase_one(store)).await;
            if erased.is_err() {
                stores.push(store);
            }
            result = result.and(erased);
        }
        result
    }

    async fn erase_one(&self, store: Store) -> Result<(), String> {
        let stores = self.stores;
        let control = &stores.shared.erasure;
        let in_acme = |error: io::Error| format!("acme: {error}");
        match store {
            Store::Memory => self.erase_memory().await,
            Store::Certificates => match &stores.acme {
                Some(acme) => acme.erase().await.map_err(in_acme),
                None => self.on_thread(erase_unused_certificates).await,
            },
            Store::Uploads => stores.uploads.erase(Arc::clone(&self.tenants)).await.map_err(in_acme),
            Store::Calls => match &stores.calls {
                Some(calls) => calls.erase().await.map_err(|error| format!("calls: {error}")),
                None => Ok(()),
            },
            Store::Symptoms => control.symptoms.order(self.thread).await,
            Store::Webhooks => stores.webhooks.erase().await.map_err(|error| format!("webhooks: {error}")),
            Store::KeyUses => control.key_uses.order(self.thread).await,
            Store::PortalNames => self.on_thread(|stores| stores.portal_names.erase()).await,
            Store::MissedPurges => self.erase_missed_purges().await,
            Store::Leftovers => self.erase_leftovers().await,
            Store::Quotas => control.quotas.order(self.thread).await,
            Store::Usage => {
                let Some(usage) = &stores.usage else { return Ok(()) };
                let disk = Arc::clone(&stores.world.disk);
                let erased = usage.erase(&stores.shared, disk, &stores.data, self.thread).await;
                erased.map_err(|error| format!("{}: {error}", UsageStore::FILE))
            }
            Store::UnusedUsage => self.on_thread(erase_unused_usage).await,
            Store::Evidence => match &stores.evidence {
                Some(evidence) => evidence.erase().await.map_err(|error| error.to_string()),
                None => self.on_thread(erase_unused_evidence).await,
            },
            Store::History => control.history.order(self.thread).await,
        }
    }

    async fn erase_memory(&self) -> Result<(), String> {
        let shared = &self.stores.shared;
        shared.cache.sweep_once(&*self.stores.world.clock, || shared.snapshot()).await;
        let tenants = Arc::clone(&self.tenants);
        let erasing = self.on_thread(move |stores| {
            let erased = stores.shared.erased_lives();
            stores.shared.accounting.consumers().forget_replaced(|id, life| erased.covers(id.as_str(), life));
            stores.shared.accounting.operations().forget(|id, life| erased.covers(id.as_str(), life));
            // These have no lives, so those of a successor begin again.
            let is_erased = |tenant: &TenantId| tenants.binary_search(tenant).is_ok();
            stores.shared.models.meters.forget(is_erased);
            stores.shared.firewall.forget(is_erased);
            Ok(())
        });
        erasing.await
    }

    async fn erase_missed_purges(&self) -> Result<(), String> {
        let forgetting = self.on_thread(|stores| {
            stores.purger.forget_erased();
            Ok(())
        });
        forgetting.await?;
        self.stores.purger.save().await
    }

    async fn erase_leftovers(&self) -> Result<(), String> {
        let temporary = self.on_thread(|stores| Ok(temporary_files(stores))).await?;
        if !temporary.is_empty() {
            // Those that are being written now have their final names by then.
            sleep(WRITE_TIME_MAX).await;
        }
        let tenants = Arc::clone(&self.tenants);
        let removing = self.on_thread(move |stores| {
            let directory = &stores.documents;
            // Any other directory is the operator's.
            let tenants = if directory.starts_with(&stores.data) { &*tenants } else { &[] };
            let documents = tenants.iter().map(|id| directory.join(DocumentPath::tenant(id).as_str()));
            temporary.into_iter().chain(documents).try_for_each(|path| remove(&*stores.world.disk, &path))
        });
        removing.await
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        job: impl FnOnce(&Stores) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let stores = Arc::clone(self.stores);
        self.thread.run(move || job(&stores)).await.ok_or(PANICKED)?
    }
}

fn erase_unused_certificates(stores: &Stores) -> Result<(), String> {
    let disk = Arc::clone(&stores.world.disk);
    let erased = graticule_node_acme::erase_unused(disk, &stores.data, stores.region.clone(), &stores.shared);
    erased.map_err(|error| format!("acme: {error}"))
}

fn erase_unused_evidence(stores: &Stores) -> Result<(), String> {
    let disk = Arc::clone(&stores.world.disk);
    let erased = graticule_node_evidence::erase_unused(disk, &stores.data, &stores.shared.erased_lives());
    erased.map_err(|error| error.to_string())
}

fn erase_unused_usage(stores: &Stores) -> Result<(), String> {
    let data = &stores.data;
    let disk = &stores.world.disk;
    let mut directories = disk.list(data).map_err(|error| format!("{}: {error}", data.display()))?;
    directories.retain(|path| has_prefix(path, "other-node-"));
    directories.extend(stores.usage.is_none().then(|| data.clone()));
    let erased = stores.shared.erased_lives();
    for directory in directories {
        let file = directory.join(UsageStore::FILE);
        if disk.stamp(&file).is_ok() {
            UsageStore::erase_unused(Arc::clone(disk), &directory, &|id, life| erased.covers(id, life))
                .map_err(|error| format!("{}: {error}", file.display()))?;
        }
    }
    Ok(())
}

/// Returns the files with which [`Disk::replace`] begins. Those of certificates are deleted when they are loaded.
fn temporary_files(stores: &Stores) -> Vec<PathBuf> {
    let mut paths = stores.world.disk.list(&stores.data).unwrap_or_default();
    paths.retain(|path| has_prefix(path, ".tmp"));
    paths
}

fn has_prefix(path: &Path, prefix: &str) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(prefix.as_bytes()))
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), String> {
    match disk.remove(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            // The name of the file may be the id of another tenant than the caller's.
            Err(format!("cannot delete a file in {}: {error}", path.parent().unwrap_or(path).display()))
        }
        _ => Ok(()),
    }
}

pub(super) const PANICKED: &str = "the thread that erases has panicked";
const WRITE_TIME_MAX: Duration = Duration::from_secs(2);
