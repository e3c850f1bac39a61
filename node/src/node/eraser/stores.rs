//! Everything in which a node keeps data of a tenant after its removal, and how each is erased.
//!
//! Whatever else is kept for tenants has to follow the policy, and must not be in a database.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_consensus::history::DocumentPath;
use graticule_node_policy::policy::TenantId;
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::Disk;
use graticule_node_storage::usage::UsageStore;
use tokio::time::sleep;

use crate::AdminState;

#[derive(Debug, Clone, Copy)]
pub(super) enum Store {
    /// Cached responses, their purges, and metrics.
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
    pub(super) state: &'r Arc<AdminState>,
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
        let state = self.state;
        let control = &state.shared.erasure;
        let in_acme = |error: io::Error| format!("acme: {error}");
        match store {
            Store::Memory => self.erase_memory().await,
            Store::Certificates => match &state.acme {
                Some(acme) => acme.erase().await.map_err(in_acme),
                None => self.on_thread(erase_unused_certificates).await,
            },
            Store::Uploads => state.uploads.erase(Arc::clone(&self.tenants)).await.map_err(in_acme),
            Store::Calls => match &state.calls {
                Some(calls) => calls.erase().await.map_err(|error| format!("calls: {error}")),
                None => Ok(()),
            },
            Store::Symptoms => control.symptoms.order(self.thread).await,
            Store::Webhooks => {
                state.webhooks.erase(state).await.map_err(|error| format!("webhooks: {error}"))
            }
            Store::KeyUses => control.key_uses.order(self.thread).await,
            Store::PortalNames => self.on_thread(crate::applications::erase).await,
            Store::MissedPurges => self.erase_missed_purges().await,
            Store::Leftovers => self.erase_leftovers().await,
            Store::Quotas => control.quotas.order(self.thread).await,
            Store::Usage => {
                let Some(usage) = &state.usage else { return Ok(()) };
                let disk = Arc::clone(&state.world.disk);
                let erased = usage.erase(&state.shared, disk, &state.symptom_file.data, self.thread).await;
                erased.map_err(|error| format!("{}: {error}", UsageStore::FILE))
            }
            Store::UnusedUsage => self.on_thread(erase_unused_usage).await,
            Store::Evidence => match &state.evidence {
                Some(evidence) => evidence.recorder.erase().await.map_err(|error| error.to_string()),
                None => self.on_thread(erase_unused_evidence).await,
            },
            Store::History => control.history.order(self.thread).await,
        }
    }

    async fn erase_memory(&self) -> Result<(), String> {
        let shared = &self.state.shared;
        shared.cache.sweep_once(&*self.state.clock, || shared.snapshot()).await;
        let tenants = Arc::clone(&self.tenants);
        let erasing = self.on_thread(move |state| {
            let erased = state.shared.erased_lives();
            state.purge_retries.forget(|tenant| erased.covers_id(tenant.as_str()));
            state.shared.accounting.consumers().forget_replaced(|id, life| erased.covers(id.as_str(), life));
            state.shared.accounting.operations().forget(|id, life| erased.covers(id.as_str(), life));
            // These have no lives, so those of a successor begin again.
            let is_erased = |tenant: &TenantId| tenants.binary_search(tenant).is_ok();
            state.shared.models.meters.forget(is_erased);
            state.shared.firewall.forget(is_erased);
            Ok(())
        });
        erasing.await
    }

    async fn erase_missed_purges(&self) -> Result<(), String> {
        let forgetting = self.on_thread(|state| {
            let erased = state.shared.erased_lives();
            let is_erased = |tenant: &TenantId| erased.covers_id(tenant.as_str());
            state.missed_purges.table().remove(|record| record.tenant.as_ref().is_some_and(is_erased));
            Ok(())
        });
        forgetting.await?;
        self.state.missed_purges.save().await
    }

    async fn erase_leftovers(&self) -> Result<(), String> {
        let temporary = self.on_thread(|state| Ok(temporary_files(state))).await?;
        if !temporary.is_empty() {
            // Those that are being written now have their final names by then.
            sleep(WRITE_TIME_MAX).await;
        }
        let tenants = Arc::clone(&self.tenants);
        let removing = self.on_thread(move |state| {
            let directory = &state.documents.path;
            // Any other directory is the operator's.
            let tenants = if directory.starts_with(&state.symptom_file.data) { &*tenants } else { &[] };
            let documents = tenants.iter().map(|id| directory.join(DocumentPath::tenant(id).as_str()));
            temporary.into_iter().chain(documents).try_for_each(|path| remove(&*state.world.disk, &path))
        });
        removing.await
    }

    async fn on_thread<T: Send + 'static>(
        &self,
        job: impl FnOnce(&AdminState) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let state = Arc::clone(self.state);
        self.thread.run(move || job(&state)).await.ok_or(PANICKED)?
    }
}

fn erase_unused_certificates(state: &AdminState) -> Result<(), String> {
    let disk = Arc::clone(&state.world.disk);
    let erased = graticule_node_acme::erase_unused(
        disk,
        &state.symptom_file.data,
        state.region.clone(),
        &state.shared,
    );
    erased.map_err(|error| format!("acme: {error}"))
}

fn erase_unused_evidence(state: &AdminState) -> Result<(), String> {
    let disk = Arc::clone(&state.world.disk);
    let erased =
        graticule_node_evidence::erase_unused(disk, &state.symptom_file.data, &state.shared.erased_lives());
    erased.map_err(|error| error.to_string())
}

fn erase_unused_usage(state: &AdminState) -> Result<(), String> {
    let data = &state.symptom_file.data;
    let disk = &state.world.disk;
    let mut directories = disk.list(data).map_err(|error| format!("{}: {error}", data.display()))?;
    directories.retain(|path| has_prefix(path, "other-node-"));
    directories.extend(state.usage.is_none().then(|| data.clone()));
    let erased = state.shared.erased_lives();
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
fn temporary_files(state: &AdminState) -> Vec<PathBuf> {
    let mut paths = state.world.disk.list(&state.symptom_file.data).unwrap_or_default();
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
