//! Erases tenants on this node, for every erasure that its history has, however that has arrived.
//!
//! Each round removes all erased tenants from all stores, so many erasures share one. The file `erased` is written last,
//! so a round that was interrupted is repeated after a restart.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_consensus::history::{Erasure, Erasures};
use graticule_node_control::history::HistoryHandle;
use graticule_node_control::service::supervise;
use graticule_node_policy::policy::{Policy, TenantId};
use graticule_node_runtime::task::{Background, Task};
use graticule_node_state::ErasureProgress;
use tokio::time::{sleep, timeout};

mod stores;

pub(super) use stores::Stores;
use stores::{Round, Store};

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
    let thread = match Background::start("erasure", stores.threads) {
        Ok(thread) => Arc::new(thread),
        Err(error) => return fail(stores, format!("cannot start a thread: {error}; restart it")),
    };
    let eraser = Eraser { stores, thread };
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
}

impl Eraser<'_> {
    /// Finds out whether an earlier process has completed all erasures.
    async fn restore(&self) {
        let control = &self.stores.shared.erasure;
        let disk = Arc::clone(&self.stores.world.disk);
        let path = self.path();
        let saved = self.thread.run(move || disk.read(&path, FILE_BYTES_MAX).ok()).await.flatten();
        let done = control.erasures();
        if saved == Some(text(&done).into_bytes()) {
            control.progress.send_replace(ErasureProgress { done, failure: None });
        }
    }

    /// Returns when all stores have erased, or when there are further erasures after a failure.
    async fn erase(&self, wanted: Erasures) {
        let control = &self.stores.shared.erasure;
        let Some(tenants) = self.until_out_of_force(&wanted).await else { return };
        let round = Round { stores: self.stores, thread: &self.thread, tenants };
        let mut remaining = Store::ALL.to_vec();
        let mut pause = RETRY_PAUSE_MIN;
        loop {
            let erased = match round.erase(&mut remaining).await {
                Ok(()) => self.save(&wanted).await,
                failed => failed,
            };
            let Err(failure) = erased else { break };
            fail(self.stores, failure);
            let mut known = control.known.subscribe();
            let has_more =
                timeout(pause, known.wait_for(|known| known.digest() != wanted.digest())).await.is_ok();
            if has_more {
                return;
            }
            pause = RETRY_PAUSE_MAX.min(2 * pause);
        }
        tracing::info!(tenants = round.tenants.len(), "erased tenants");
        control.progress.send_replace(ErasureProgress { done: wanted, failure: None });
    }

    /// Waits until the erased tenants get no more requests, and returns those that are new since the last round.
    /// Returns `None` if the caller has to try again.
    async fn until_out_of_force(&self, wanted: &Erasures) -> Option<Arc<[TenantId]>> {
        let policy = Arc::clone(&self.stores.shared.snapshot().policy);
        let done = self.stores.shared.erasure.progress.borrow().done.clone();
        let wanted = wanted.clone();
        let finding = self.thread.run(move || {
            let new = wanted.since(&done).filter_map(|(id, erasure)| Some((id.parse().ok()?, erasure)));
            new.map(|(id, erasure)| (!is_in_force(&policy, &id, erasure)).then_some(id))
                .collect::<Option<Arc<_>>>()
        });
        let tenants = finding.await.flatten();
        sleep(if tenants.is_some() { LAST_COUNTS_TIME } else { POLICY_POLL_INTERVAL }).await;
        tenants
    }

    /// Erases the usage records that had to wait for their export.
    async fn follow_exports(&self) {
        let Some(usage) = &self.stores.usage else { return };
        if !usage.needs_erasure().await {
            return;
        }
        let round = Round { stores: self.stores, thread: &self.thread, tenants: Arc::default() };
        if let Err(error) = round.erase(&mut vec![Store::Usage]).await {
            tracing::error!(error, "cannot erase the exported usage of erased tenants; retrying");
            sleep(RETRY_PAUSE_MAX).await;
        }
    }

    async fn save(&self, done: &Erasures) -> Result<(), String> {
        let disk = Arc::clone(&self.stores.world.disk);
        let path = self.path();
        let text = text(done);
        let written = self.thread.run(move || disk.replace(&path, text.as_bytes())).await;
        written.ok_or(stores::PANICKED)?.map_err(|error| format!("{FILE}: {error}"))
    }

    fn path(&self) -> PathBuf {
        self.stores.data.join(FILE)
    }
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
    format!("graticule-erased 1\n{:016x}\n", done.digest())
}

/// The name of the file in the data directory.
const FILE: &str = "erased";
const FILE_BYTES_MAX: usize = 1_024;
/// How long workers take to end the requests of a removed tenant, and to hand over their counts.
const LAST_COUNTS_TIME: Duration = Duration::from_millis(500);
const POLICY_POLL_INTERVAL: Duration = Duration::from_millis(100);
const EXPORT_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause grows, because each attempt may fill the disk for a moment.
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
