//! Watches the files of a running node (certificates, documents and geo databases) and reloads those
//! that change.
//!
//! Files are read and checked on background threads; the control runtime only publishes the results.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_geo::Locator;
use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::Policy;
use graticule_node_runtime::task::{Background, DropQueue};
use graticule_node_runtime::world::Clock;
use graticule_node_state::{NodeState, ReloadRefusal, Reloadable};
use graticule_node_tls::identity::PeerIdentity;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval};

mod certificates;
mod documents;
mod file_watcher;
pub(super) mod geo;
mod log_dedup;
mod misplaced_keys;
mod removed;
mod start;

use certificates::{ClientCertificates, OwnCertificate};
use documents::DocumentFiles;
pub(super) use documents::worth_logging;
pub(super) use file_watcher::{FileWatcher, ReadReason};
pub(super) use log_dedup::LogDedup;
pub(super) use start::{LoadedFiles, ReloadRequests, ReloadSetup, start};

/// The result of one pass over a group of watched files.
#[derive(Debug, Default)]
pub(super) struct Updates {
    /// The kinds of files that were read, each with the reason why its current contents are refused, if
    /// they are.
    pub(super) results: Vec<(Reloadable, Option<ReloadRefusal>)>,
    /// The policy of new documents.
    pub(super) policy: Option<Arc<Policy>>,
    /// The presentation of the history's documents that has been read, if that is certain.
    pub(super) presentation: Option<u64>,
    /// The tenants whose secret files are not used, if the documents were read.
    pub(super) withheld_files: Option<Vec<(String, String)>>,
    /// The hazards of the documents, if these were read.
    pub(super) hazards: Option<Vec<(String, String)>>,
    /// The locator of new geo databases.
    pub(super) locator: Option<Arc<Locator>>,
    /// Whether the node's certificate has expired, if that has changed.
    pub(super) is_certificate_expired: Option<bool>,
}

/// Publishes reloaded files to the rest of the node.
#[derive(Clone)]
pub(super) struct Publisher {
    pub(super) shared: Arc<NodeState>,
    pub(super) policies: watch::Sender<Arc<Policy>>,
    pub(super) clock: Arc<dyn Clock>,
}

/// Polls for changed files every second and for each of `requests`, and confirms a request once the
/// files have been read. `poll` runs in the background; its first argument says whether a reload was
/// requested.
async fn watch(
    mut poll: impl FnMut(bool, &mut Updates) + Send + 'static,
    background: Background,
    publisher: Publisher,
    mut requests: mpsc::Receiver<oneshot::Sender<()>>,
) {
    let mut ticks = interval(WATCH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let done = tokio::select! {
            _ = ticks.tick() => None,
            Some(done) = requests.recv() => Some(done),
        };
        let Some((returned, updates)) = poll_once(poll, done.is_some(), &background).await else {
            tracing::error!("file watcher panicked; changed files are no longer reloaded");
            return;
        };
        poll = returned;
        publisher.publish(updates);
        // Sending fails if the node is stopping and the receiver is gone.
        done.map(|done| done.send(()));
    }
}

/// Runs `poll` in the background, and returns it with its results. Returns `None` if it has panicked.
async fn poll_once<P>(mut poll: P, is_requested: bool, background: &Background) -> Option<(P, Updates)>
where
    P: FnMut(bool, &mut Updates) + Send + 'static,
{
    let polled = background.run(move || {
        let mut updates = Updates::default();
        poll(is_requested, &mut updates);
        (poll, updates)
    });
    polled.await.ok()
}

impl Publisher {
    fn publish(&self, updates: Updates) {
        let now = self.clock.now();
        let refused = self.shared.reloads.documents();
        for (what, refusal) in updates.results {
            self.shared.reloads.record(what, now, refusal);
        }
        if self.shared.reloads.documents() != refused {
            // Announces the refused documents to the other nodes.
            self.shared.republish();
        }
        if let Some(is_expired) = updates.is_certificate_expired {
            self.shared.readiness.is_certificate_expired.store(is_expired, Ordering::Relaxed);
            self.shared.republish();
        }
        if let Some(withheld) = updates.withheld_files {
            self.shared.withheld_files.store(Arc::new(withheld));
        }
        if let Some(hazards) = updates.hazards {
            self.shared.hazards.store(Arc::new(hazards));
        }
        if let Some(policy) = updates.policy {
            self.policies.send_replace(policy);
        }
        if let Some(presentation) = updates.presentation {
            self.shared.documents_in_use.record_read(presentation, &self.policies.borrow());
            self.shared.documents_in_use.record_active(&self.shared.snapshot().policy);
        }
        if let Some(locator) = updates.locator {
            self.shared.update(|snapshot| snapshot.locator = locator);
            tracing::info!("geo databases reloaded");
        }
    }
}

/// Returns the region in the fleet of `policy` that a node's certificate names, or an error if the fleet
/// does not include that node.
pub(super) fn own_region(policy: &Policy, own: &PeerIdentity) -> Result<RegionIndex, String> {
    if policy.fleet.mesh != own.mesh {
        return Err(format!(
            "the certificate is of mesh `{}`, the fleet document of mesh `{}`; issue a certificate for that mesh (graticule ca issue) or use the documents of the certificate's mesh",
            own.mesh, policy.fleet.mesh
        ));
    }
    policy.fleet.region_by_name(&own.region).ok_or_else(|| {
        format!(
            "region `{}` of this node's certificate is not in the fleet document; add it there or issue another certificate",
            own.region
        )
    })
}

const WATCH_INTERVAL: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
