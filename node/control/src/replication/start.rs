//! Opens the history when the node starts. A node without documents gets them from its seeds first.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_config::config::{HistoryConfig, NodeConfig};
use graticule_node_consensus::history::{
    Adoption, Catalogue, CatalogueUpdate, DocumentKind, DocumentPath, DocumentsInForce, Reconciled,
    RejectedDocument,
};
use graticule_node_consensus::raft::{Replica, ReplicaError, SavedLog, VoterId};
use graticule_node_data::{DataDirectory, StoreKind};
use graticule_node_reader::diagnostics::{Diagnostic, Severity};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::Identity;
use rand::Rng;
use tokio::time::timeout;

use super::consensus::SaveQueue;
use super::fetcher::log_discarded;
use super::seeds::Seeds;
use super::start_error::{HistoryStartError, SeedError};
use super::{DriverParts, first_checks};
use crate::history::TrustedKeys;
use crate::history::documents_disk::DocumentsDisk;
use crate::history::file::HistoryFile;

/// The history of a node that is about to start, and the world in which its documents are files.
#[derive(Debug)]
pub struct HistoryStart<T> {
    pub world: World,
    pub parts: Box<DriverParts>,
    /// What was read from exactly these documents while their signatures were checked, if anything.
    pub read: Option<T>,
}

/// Opens the history in the data directory. If neither it nor the directory of documents contains any, waits
/// until a seed has them.
///
/// `read` may be called with documents whose signatures are still being checked, so it must have no effect beyond its
/// result. That is returned only if they all pass.
pub async fn open<T>(
    world: &World,
    config: &NodeConfig,
    history: &HistoryConfig,
    identity: &Identity,
    data: &DataDirectory,
    read: impl AsyncFnOnce(World) -> T,
) -> Result<HistoryStart<T>, HistoryStartError> {
    let mut parts = Box::new(DriverParts::read(world, config, history, identity, data).await?);
    let has_files = world.disk.stamp(&config.documents.join("fleet.toml")).is_ok();
    let damaged = parts.file.damaged();
    if parts.catalogue.index() > 0 {
        return match parts.activate(read).await {
            Ok(read) => Ok(HistoryStart { world: parts.world.clone(), parts, read }),
            // The root keys may have been replaced while this node was down.
            Err(_) if parts.copy_once(config, identity, true).await => parts.start().await,
            Err(problem) => Err(problem),
        };
    }
    if has_files && damaged.is_none() {
        // The fleet may not have a history yet. The node can serve, and copies a large one while it runs.
        parts.copy_once(config, identity, false).await;
    } else {
        parts.wait_for_copy(config, identity, damaged.as_deref()).await?;
    }
    parts.start().await
}

impl DriverParts {
    async fn read(
        world: &World,
        config: &NodeConfig,
        history: &HistoryConfig,
        identity: &Identity,
        data: &DataDirectory,
    ) -> Result<Self, HistoryStartError> {
        let threads = data.threads();
        let background = Background::start_urgent("history", threads)?;
        let disk_thread = Background::start_urgent("history-disk", threads)?;
        let own = identity.own();
        let keys =
            Arc::new(TrustedKeys { mesh: own.mesh, node: own.node.clone(), root: history.root.clone() });
        let place = data.store(StoreKind::History);
        let opened = disk_thread.run(move || HistoryFile::open(place, &own.node)).await;
        let (file, saved) = opened.map_err(|_| HistoryStartError::DiskPanicked)??;
        let mut queue = SaveQueue::default();
        if saved.node.is_none() {
            queue.rewrite();
        }
        let random = world.random.generator().next_u64();
        let replica =
            Replica::new(saved.id.unwrap_or(VoterId(random)), &saved.log, random, world.clock.now())?;
        let disk = Arc::new(DocumentsDisk::new(Arc::clone(&world.disk), &config.documents));
        Ok(Self {
            world: World { disk: Arc::clone(&disk) as Arc<_>, ..world.clone() },
            background: Arc::new(background),
            disk_thread,
            threads,
            file,
            saves: queue,
            replica,
            catalogue: Arc::new(saved.catalogue),
            keys,
            in_force: Arc::default(),
            disk,
            has_seeds: !config.mesh.seeds.is_empty(),
            stage_time: history.stage_time,
            replaces_voters: history.replace_voters,
        })
    }

    async fn start<T>(mut self: Box<Self>) -> Result<HistoryStart<T>, HistoryStartError> {
        self.activate(async |_| ()).await?;
        Ok(HistoryStart { world: self.world.clone(), parts: self, read: None })
    }

    /// Makes one attempt to copy the catalogue from a seed, and returns whether it has replaced this node's. One that
    /// `is_unusable` gives way to any other.
    async fn copy_once(&mut self, config: &NodeConfig, identity: &Identity, is_unusable: bool) -> bool {
        let Ok(seeds) = Seeds::new(&self.world, config, identity) else { return false };
        let Ok(Ok(update)) = timeout(SEED_TIMEOUT, seeds.all_records()).await else { return false };
        if self.adopt(update.clone()).is_ok() {
            return true;
        }
        let mut other = Catalogue::default();
        let is_replaced = is_unusable && other.reconcile(update, self.keys.root_signers()).is_ok();
        is_replaced && self.replace(other, &Adoption { is_other_branch: true, ..Adoption::default() }).is_ok()
    }

    /// Waits until a seed, or a node that dials this one, has a history. Files in the directory of documents are no
    /// substitute for a `damaged` one, because they may be from before it began.
    async fn wait_for_copy(
        &mut self,
        config: &NodeConfig,
        identity: &Identity,
        damaged: Option<&Path>,
    ) -> Result<(), HistoryStartError> {
        let mut seeds = Seeds::new(&self.world, config, identity)?;
        let mut is_logged = false;
        while let Err(reason) = seeds.all_records().await.and_then(|update| self.adopt(update)) {
            if !is_logged {
                is_logged = true;
                let advice = damaged.map(|path| {
                    format!("to start with the directory of documents, delete {}", path.display())
                });
                tracing::warn!(
                    reason = reason.to_string(),
                    advice,
                    "waiting for documents: this node has none, and gets them from other nodes once the fleet has a history"
                );
            }
            if seeds.offered_records(SEED_PAUSE).await.is_some_and(|update| self.adopt(update).is_ok()) {
                break;
            }
        }
        seeds.release_port().await;
        Ok(())
    }

    fn adopt(&mut self, update: CatalogueUpdate) -> Result<(), SeedError> {
        let mut catalogue = Catalogue::clone(&self.catalogue);
        match catalogue.reconcile(update, self.keys.root_signers())? {
            Reconciled::Adopted(adoption) => Ok(self.replace(catalogue, &adoption)?),
            Reconciled::Unchanged | Reconciled::Conflict(_) => Err(SeedError::OtherHistory),
        }
    }

    fn replace(&mut self, mut catalogue: Catalogue, adoption: &Adoption) -> Result<(), ReplicaError> {
        for RejectedDocument { path, version, problem } in &adoption.rejected {
            tracing::error!(%path, version, problem = problem.to_string(), "rejected a document of a seed");
        }
        log_discarded(&adoption.discarded);
        if adoption.is_other_branch {
            let random = self.world.random.generator().next_u64();
            self.replica =
                Replica::new(VoterId(random), &SavedLog::default(), random, self.world.clock.now())?;
        }
        self.file.archive.add(catalogue.archive_texts());
        catalogue.forget_unsaved();
        self.catalogue = Arc::new(catalogue);
        self.saves.rewrite();
        Ok(())
    }

    /// Prepares another attempt to load documents with errors: with newer ones if a seed has any, otherwise with
    /// the versions before them. Returns `false` if there is nothing else to try.
    pub async fn replace_failed(
        &mut self,
        config: &NodeConfig,
        identity: &Identity,
        diagnostics: &[Diagnostic],
    ) -> bool {
        let before = self.catalogue.index();
        if before == 0 {
            // The documents are files, which have no earlier versions. The empty history would hide all tenants.
            return false;
        }
        // If no seed responds, the documents on the disk have to suffice.
        if self.copy_once(config, identity, false).await && self.catalogue.index() != before {
            return self.activate(async |_| ()).await.is_ok();
        }
        self.replace_unreadable(&config.documents, diagnostics)
    }

    /// Replaces tenants' documents with errors by the versions before them, or leaves them out, so that all
    /// other tenants are served. Returns whether there are any.
    fn replace_unreadable(&mut self, directory: &Path, diagnostics: &[Diagnostic]) -> bool {
        let errors = diagnostics.iter().filter(|diagnostic| diagnostic.severity == Severity::Error);
        let path = |error: &Diagnostic| -> Option<DocumentPath> {
            Path::new(&error.file).strip_prefix(directory).ok()?.to_str()?.parse().ok()
        };
        let is_tenant = |path: &DocumentPath| matches!(path.kind(), DocumentKind::Tenant(_));
        let unreadable: BTreeSet<_> = errors.filter_map(path).filter(is_tenant).collect();
        let rights = self.keys.rights(&self.in_force);
        let in_force = Arc::make_mut(&mut self.in_force);
        for path in &unreadable {
            tracing::error!(%path, "cannot load this document; using the version before it, if there is one");
            in_force.step_back(path, &self.catalogue);
            // The signer of that version may have lost its rights since.
            if self.catalogue.previous(path).is_some_and(|previous| rights.check(previous).is_err())
                && in_force.contents(path).is_some()
            {
                in_force.step_back(path, &self.catalogue);
            }
        }
        self.disk.present(Arc::clone(&self.in_force));
        !unreadable.is_empty()
    }

    /// Puts the documents of the catalogue into force, if there are any. Calls `read` while it checks the signatures of
    /// tenants, and returns its result if these are all accepted.
    async fn activate<T>(
        &mut self,
        read: impl AsyncFnOnce(World) -> T,
    ) -> Result<Option<T>, HistoryStartError> {
        if self.catalogue.index() == 0 {
            return Ok(None);
        }
        let keys = Arc::clone(&self.keys);
        let catalogue = Arc::clone(&self.catalogue);
        let presume = move || DocumentsInForce::presumed(&catalogue, &keys.node, keys.root_signers());
        let (presumed, unchecked) =
            self.background.run(presume).await.map_err(|_| HistoryStartError::CheckPanicked)?;
        let fleet = presumed.rejected.iter().find(|rejected| rejected.path == DocumentPath::fleet());
        if let Some(rejected) = fleet
            && presumed.fleet().is_none()
        {
            return Err(HistoryStartError::FleetSignature(rejected.clone()));
        }
        let presumed = Arc::new(presumed);
        self.disk.present(Arc::clone(&presumed));
        let checking = first_checks::refused(unchecked, &self.background, self.threads);
        let (refused, read) = tokio::join!(checking, read(self.world.clone()));
        let refused = refused.ok_or(HistoryStartError::CheckPanicked)?;
        let is_confirmed = refused.is_empty();
        if is_confirmed {
            self.in_force = presumed;
        } else {
            let keys = Arc::clone(&self.keys);
            let catalogue = Arc::clone(&self.catalogue);
            let correct = move || presumed.corrected(&refused, &catalogue, &keys.node, keys.root_signers());
            self.in_force =
                Arc::new(self.background.run(correct).await.map_err(|_| HistoryStartError::CheckPanicked)?);
            self.disk.present(Arc::clone(&self.in_force));
        }
        for RejectedDocument { path, version, problem } in &self.in_force.rejected {
            let reason = problem.to_string();
            tracing::error!(%path, version, reason, "rejected a document because of its signature");
        }
        Ok(is_confirmed.then_some(read))
    }
}

/// How long a node that has documents waits for newer ones before it starts.
const SEED_TIMEOUT: Duration = Duration::from_secs(3);
const SEED_PAUSE: Duration = Duration::from_secs(1);
