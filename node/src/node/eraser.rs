//! Deletes this node's data of every tenant that the history lists as erased.
//!
//! Each round removes all erased tenants from all stores, so many erasures share one. The file `erased` is written last,
//! so a round that was interrupted is repeated after a restart.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::backoff::Backoff;
use graticule_node_consensus::history::{DocumentPath, Erasure, Erasures};
use graticule_node_control::archive_keeper::ArchiveKeeper;
use graticule_node_control::history::HistoryHandle;
use graticule_node_control::service::supervise;
use graticule_node_data::{DataDirectory, ErasureRound, Invalid, Loaded, StateFile, StoreKind};
use graticule_node_policy::policy::{Policy, TenantId};
use graticule_node_runtime::task::{Background, Task};
use graticule_node_runtime::world::World;
use graticule_node_state::{ErasureProgress, NodeState};
use graticule_node_usage::UsageLog;
use tokio::time::{sleep, timeout};

/// The places in which a node keeps a tenant's data after the tenant's removal, and which an erasure must therefore clear.
/// All other state has to drop a tenant when the policy does.
pub(super) struct Stores {
    pub(super) shared: Arc<NodeState>,
    pub(super) world: World,
    pub(super) data: DataDirectory,
    /// The directory of the documents.
    pub(super) documents: PathBuf,
    pub(super) usage: Option<UsageLog>,
    pub(super) archive: Option<Arc<ArchiveKeeper>>,
}

pub(super) fn start(stores: Stores, history: HistoryHandle) -> Task {
    supervise("eraser", Arc::new(stores), async move |stores| run(stores, &history).await)
}

/// Runs until the future is dropped. Nothing is started before the first erasure.
async fn run(stores: &Arc<Stores>, history: &HistoryHandle) {
    let control = &stores.shared.erasure;
    let mut known = control.known.subscribe();
    drop(known.wait_for(|erasures| !erasures.is_empty()).await);
    // A history from a backup may lack the successors whose data the other files have.
    history.started().await;
    let thread = match Background::start("erasure", stores.data.threads()) {
        Ok(thread) => Arc::new(thread),
        Err(error) => return fail(stores, format!("cannot start a thread: {error}; restart it")),
    };
    let eraser = Eraser { stores, thread, file: stores.data.state_file(StoreKind::Erased) };
    eraser.restore().await;
    loop {
        let wanted = known.borrow_and_update().clone();
        let is_done = wanted.digest() == control.progress.borrow().done.digest();
        if is_done {
            eraser.follow_exports().await;
            drop(timeout(EXPORT_POLL_INTERVAL, known.changed()).await);
        } else {
            eraser.erase(wanted).await;
        }
    }
}

struct Eraser<'e> {
    stores: &'e Arc<Stores>,
    thread: Arc<Background>,
    file: StateFile,
}

impl Eraser<'_> {
    /// Finds out whether an earlier process has completed all erasures.
    async fn restore(&self) {
        let control = &self.stores.shared.erasure;
        let decode = |text: &str| text.starts_with(HEADING).then(|| text.to_owned()).ok_or(Invalid::Damaged);
        let mut backoff = BACKOFF;
        let saved = loop {
            let file = self.file.clone();
            match self.thread.run(move || file.load(FILE_BYTES_MAX, decode)).await.ok().transpose() {
                Ok(loaded) => break loaded.and_then(Loaded::current),
                // Repeating old erasures would delete all files that the same passing error makes unreadable.
                Err(error) => fail(self.stores, format!("cannot read {}: {error}", StoreKind::Erased.path())),
            }
            sleep(backoff.next_delay()).await;
        };
        let done = control.erasures();
        if saved == Some(text(&done)) {
            control.progress.send_replace(ErasureProgress { done, failure: None });
        }
    }

    /// Returns when all stores have erased, or when there are further erasures after a failure.
    async fn erase(&self, wanted: Erasures) {
        let control = &self.stores.shared.erasure;
        let Some(tenants) = self.until_out_of_force(&wanted).await else { return };
        let round = ErasureRound { thread: Arc::clone(&self.thread), tenants };
        let mut remaining = StoreKind::ALL.to_vec();
        let mut backoff = BACKOFF;
        while let Err(error) = self.attempt(&round, &mut remaining).await {
            fail(self.stores, error.to_string());
            let mut known = control.known.subscribe();
            let has_more =
                timeout(backoff.next_delay(), known.wait_for(|known| known.digest() != wanted.digest()))
                    .await
                    .is_ok();
            if has_more {
                return;
            }
        }
        // Without the file, the next start only repeats the round.
        drop(self.file.save(text(&wanted)).await);
        tracing::info!(tenants = round.tenants.len(), "erased tenants");
        control.progress.send_replace(ErasureProgress { done: wanted, failure: None });
    }

    /// Waits until the erased tenants get no more requests, and returns those that are new since the last round.
    /// Returns `None` if the caller has to try again.
    async fn until_out_of_force(&self, wanted: &Erasures) -> Option<Arc<BTreeSet<String>>> {
        let policy = Arc::clone(&self.stores.shared.snapshot().policy);
        let done = self.stores.shared.erasure.progress.borrow().done.clone();
        let wanted = wanted.clone();
        let finding = self.thread.run(move || {
            let new = wanted.since(&done).filter_map(|(id, erasure)| Some((id.parse().ok()?, erasure)));
            new.map(|(id, erasure)| (!is_in_force(&policy, &id, erasure)).then(|| id.to_string()))
                .collect::<Option<BTreeSet<_>>>()
                .map(Arc::new)
        });
        let tenants = finding.await.ok().flatten();
        sleep(if tenants.is_some() { LAST_COUNTS_TIME } else { POLICY_POLL_INTERVAL }).await;
        tenants
    }

    /// Erases the usage records that had to wait for their export.
    async fn follow_exports(&self) {
        let Some(usage) = &self.stores.usage else { return };
        if !usage.needs_erasure().await {
            return;
        }
        let round = ErasureRound { thread: Arc::clone(&self.thread), tenants: Arc::default() };
        if let Err(error) = self.stores.data.store(StoreKind::Usage).erase(&round).await {
            tracing::error!(%error, "cannot erase the exported usage of erased tenants; retrying");
            sleep(RETRY_PAUSE_MAX).await;
        }
    }

    /// Erases each of the stores and the archive, and leaves those in the list that have failed. The error is the first.
    async fn attempt(&self, round: &ErasureRound, remaining: &mut Vec<StoreKind>) -> io::Result<()> {
        let Stores { shared, world, data, .. } = &**self.stores;
        shared.cache.sweep_once(&*world.clock, || shared.snapshot()).await;
        let stores = Arc::clone(self.stores);
        let tenants = Arc::clone(&round.tenants);
        let erasing = round.run(move || {
            erase_metrics(&stores.shared);
            erase_documents(&stores, &tenants)
        });
        let mut result = erasing.await;
        for kind in std::mem::take(remaining) {
            let erased = data.store(kind).erase(round).await;
            if erased.is_err() {
                remaining.push(kind);
            }
            result = result.and(erased.map_err(io::Error::other));
        }
        if let Some(keeper) = &self.stores.archive {
            result = result.and(keeper.erase(&round.tenants).await.map_err(io::Error::other));
        }
        result
    }
}

fn erase_metrics(shared: &NodeState) {
    let erased = shared.erased_lives();
    shared.accounting.consumers().forget_replaced(|id, life| erased.covers(id.as_str(), life));
    shared.accounting.operations().forget(|id, life| erased.covers(id.as_str(), life));
    shared.accounting.rules().forget(|id, life| erased.covers(id.as_str(), life));
    shared.firewall.forget_blocks(|id, life| erased.covers(id.as_str(), life));
    // These have no lives, so a successor keeps them.
    let is_erased = |tenant: &TenantId| erased.covers_id(tenant.as_str());
    shared.models.meters.forget(is_erased);
    shared.firewall.forget(is_erased);
}

/// Deletes the documents from before the history. Those outside the data directory are the operator's.
fn erase_documents(
    Stores { world, data, documents, .. }: &Stores,
    tenants: &BTreeSet<String>,
) -> io::Result<()> {
    if !documents.starts_with(data.path()) {
        return Ok(());
    }
    for id in tenants.iter().flat_map(|id| id.parse::<TenantId>()) {
        if let Err(error) = world.disk.remove(&documents.join(DocumentPath::tenant(&id).as_str()))
            && error.kind() != io::ErrorKind::NotFound
        {
            // The name of the file may be the id of another tenant than the caller's.
            return Err(io::Error::other(format!(
                "cannot delete a file in {}: {error}",
                documents.display()
            )));
        }
    }
    Ok(())
}

fn is_in_force(policy: &Policy, id: &TenantId, erasure: &Erasure) -> bool {
    let tenant = policy.tenant_by_id(id).and_then(|index| policy.tenant(index));
    tenant.is_some_and(|tenant| tenant.version.0 < erasure.version)
}

fn fail(stores: &Stores, failure: String) {
    stores.shared.erasure.progress.send_modify(|progress| {
        if progress.failure.as_ref() != Some(&failure) {
            tracing::error!(error = failure, "cannot erase tenants; retrying");
        }
        progress.failure = Some(failure);
    });
}

fn text(done: &Erasures) -> String {
    format!("{HEADING}{:016x}\n", done.digest())
}

const HEADING: &str = "graticule-erased 1\n";
const FILE_BYTES_MAX: usize = 1_024;
/// How long workers take to end the requests of a removed tenant, and to hand over their counts.
const LAST_COUNTS_TIME: Duration = Duration::from_millis(500);
const POLICY_POLL_INTERVAL: Duration = Duration::from_millis(100);
const EXPORT_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause grows, because each attempt may fill the disk for a moment.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), RETRY_PAUSE_MAX);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
