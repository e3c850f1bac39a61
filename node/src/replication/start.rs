//! Opens the history when the node starts. A node without documents gets them from its seeds first.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_core::config::{HistoryConfig, NodeConfig};
use graticule_node_core::document::{Diagnostic, Severity};
use graticule_node_core::history::replica::{Replica, VoterId};
use graticule_node_core::history::{
    CatalogueUpdate, DocumentKind, DocumentPath, DocumentsInForce, RejectedDocument,
};
use rand::RngCore;
use tokio::time::timeout;

use super::DriverParts;
use super::seeds::Seeds;
use crate::history::TrustedKeys;
use crate::history::documents_disk::DocumentsDisk;
use crate::history::saved::{self, SavedHistory};
use crate::history::store::{Store, Transaction};
use crate::identity::Identity;
use crate::task::{Background, Threads};
use crate::world::World;

/// The history of a node that is about to start, and the world in which its documents are files.
#[derive(Debug)]
pub(crate) struct HistoryStart {
    pub(crate) world: World,
    pub(crate) parts: Box<DriverParts>,
}

/// Opens the history in the data directory. If neither it nor the directory of documents contains any, waits
/// until a seed has them.
pub(crate) async fn open(
    world: &World,
    (config, history): (&NodeConfig, &HistoryConfig),
    identity: &Identity,
    threads: Threads,
) -> Result<HistoryStart, String> {
    let background = Background::start("history", threads).map_err(|error| error.to_string())?;
    let own = identity.own();
    let keys = Arc::new(TrustedKeys { mesh: own.mesh, node: own.node, root: history.root.clone() });
    let (disk, path) = (Arc::clone(&world.disk), config.data.join(saved::FILE));
    let file = path.clone();
    let random = world.chance.generator().next_u64();
    let opened = background.run(move || read(&*disk, &file, random)).await;
    let (store, id, saved) = opened.ok_or("the thread of the history panicked")??;
    let now = world.clock.now();
    let replica = Replica::new(id, &saved.log, random, now).map_err(|error| error.to_string())?;

    let disk = Arc::new(DocumentsDisk::new(Arc::clone(&world.disk), config.documents.clone()));
    let world = World { disk: Arc::clone(&disk) as Arc<_>, ..world.clone() };
    let mut parts = Box::new(DriverParts {
        world: world.clone(),
        background: Arc::new(background),
        path,
        store: Some(store),
        replica,
        catalogue: Arc::new(saved.catalogue),
        keys,
        in_force: Arc::default(),
        disk,
    });
    if parts.catalogue.index() == 0 {
        let has_files = world.disk.stamp(&config.documents.join("fleet.toml")).is_ok();
        copy_from_seeds(&mut parts, config, identity, has_files).await?;
    }
    parts.activate().await?;
    Ok(HistoryStart { world, parts })
}

fn read(
    disk: &dyn crate::world::Disk,
    path: &Path,
    random: u64,
) -> Result<(Store, VoterId, SavedHistory), String> {
    let data = path.parent().unwrap_or(path);
    disk.create_directory(data).map_err(|error| format!("cannot create {}: {error}", data.display()))?;
    let (mut store, contents) = Store::open(disk, path).map_err(|error| error.to_string())?;
    let saved = SavedHistory::read(&contents).map_err(|error| format!("{}: {error}", path.display()))?;
    let id = saved.id.unwrap_or(VoterId(random));
    if saved.id.is_none() {
        store.write(saved::save_id(id)).map_err(|error| error.to_string())?;
    }
    Ok((store, id, saved))
}

/// Copies the catalogue from a seed. If the node `has_files`, it makes one attempt: the fleet may not have a
/// history yet.
async fn copy_from_seeds(
    parts: &mut DriverParts,
    config: &NodeConfig,
    identity: &Identity,
    has_files: bool,
) -> Result<(), String> {
    let seeds = Seeds::new(&parts.world, config, identity)?;
    let index = parts.catalogue.complete_until();
    if has_files {
        // The node can serve, and copies a large history while it runs.
        if let Ok(Ok(update)) = timeout(SEED_TIMEOUT, seeds.records_since(index)).await {
            let _ = parts.install(update);
        }
        return Ok(());
    }
    let mut is_logged = false;
    while let Err(reason) = seeds.records_since(index).await.and_then(|update| parts.install(update)) {
        if !std::mem::replace(&mut is_logged, true) {
            tracing::warn!(
                reason,
                "waiting for documents: this node has none, and gets them from its seeds once the fleet has a history"
            );
        }
        tokio::time::sleep(SEED_PAUSE).await;
    }
    Ok(())
}

impl DriverParts {
    fn install(&mut self, update: CatalogueUpdate) -> Result<(), String> {
        let catalogue = Arc::make_mut(&mut self.catalogue);
        for RejectedDocument { path, version, problem } in
            catalogue.install(update, (&self.keys.mesh, &self.keys.root), None)?
        {
            tracing::error!(%path, version, problem, "rejected a document of a seed");
        }
        let mut transaction = Transaction::default();
        saved::save_catalogue(&mut transaction, catalogue);
        let written = self.store.as_mut().map_or(Ok(()), |store| store.write(transaction));
        written.map_err(|error| error.to_string())
    }

    /// Prepares another attempt to load documents with errors: with newer ones if a seed has any, otherwise with
    /// the versions before them. Returns `false` if there is nothing else to try.
    pub(crate) async fn replace_failed(
        &mut self,
        config: &NodeConfig,
        identity: &Identity,
        found: &[Diagnostic],
    ) -> bool {
        let before = self.catalogue.index();
        // If no seed responds, the documents on the disk have to suffice.
        let copied = before > 0 && copy_from_seeds(self, config, identity, true).await.is_ok();
        if copied && self.catalogue.index() > before {
            return self.activate().await.is_ok();
        }
        self.replace_unreadable(&config.documents, found)
    }

    /// Replaces tenants' documents with errors by the versions before them, or leaves them out, so that all
    /// other tenants are served. Returns whether there are any.
    fn replace_unreadable(&mut self, directory: &Path, found: &[Diagnostic]) -> bool {
        let errors = found.iter().filter(|diagnostic| diagnostic.severity == Severity::Error);
        let path = |error: &Diagnostic| -> Option<DocumentPath> {
            Path::new(&error.file).strip_prefix(directory).ok()?.to_str()?.parse().ok()
        };
        let is_tenant = |path: &DocumentPath| matches!(path.kind(), DocumentKind::Tenant(_));
        let unreadable: BTreeSet<_> = errors.filter_map(path).filter(is_tenant).collect();
        let in_force = Arc::make_mut(&mut self.in_force);
        for path in &unreadable {
            tracing::error!(%path, "cannot load this document; using the version before it, if there is one");
            in_force.step_back(path, &self.catalogue);
        }
        self.disk.present(in_force);
        !unreadable.is_empty()
    }

    /// Puts the documents of the catalogue into force, if there are any.
    async fn activate(&mut self) -> Result<(), String> {
        if self.catalogue.index() == 0 {
            return Ok(());
        }
        let (keys, catalogue) = (Arc::clone(&self.keys), Arc::clone(&self.catalogue));
        let selecting = self.background.run(move || keys.in_force(&catalogue, &DocumentsInForce::default()));
        let in_force = selecting.await.ok_or("the check of the documents has panicked")?;
        for rejected in &in_force.rejected {
            let (path, version, reason) = (&rejected.path, rejected.version, &rejected.problem);
            if *path == DocumentPath::fleet() && in_force.fleet().is_none() {
                return Err(format!(
                    "{path}: {reason}; correct `root` in `[history]` of this node's configuration"
                ));
            }
            tracing::error!(%path, version, reason, "rejected a document because of its signature");
        }
        self.disk.present(&in_force);
        self.in_force = Arc::new(in_force);
        Ok(())
    }
}

/// How long a node that has documents waits for newer ones before it starts.
const SEED_TIMEOUT: Duration = Duration::from_secs(3);
const SEED_PAUSE: Duration = Duration::from_secs(1);
