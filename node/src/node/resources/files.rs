//! Reads the documents and geo databases at the start.
//!
//! They are read on the thread that also reloads them. Freed memory returns to the thread that has
//! allocated it, all at once at that thread's next allocation. This would block the control runtime when
//! the first documents are replaced.

use std::sync::Arc;

use graticule_node_core::budget::Budgets;
use graticule_node_core::config::NodeConfig;
use graticule_node_core::decide::{LocalNode, Snapshot};
use graticule_node_core::document::{DocumentCache, LoadedDocuments};
use graticule_node_core::mesh::MeshState;
use graticule_node_core::shared::RequestCounters;

use crate::documents::Documents;
use crate::identity::Identity;
use crate::node::reload::geo::{self, DatabaseFiles};
use crate::node::reload::{self, LoadedFiles};
use crate::node::{StartError, Threads, worker};
use crate::task::Background;
use crate::upstream::checks::CheckedPolicy;
use crate::world::World;

/// Reads the files on a new thread, and returns that thread for reloads. In the node's first snapshot, no
/// backend has been checked yet.
pub(super) async fn read(
    world: &World,
    config: &Arc<NodeConfig>,
    identity: &Identity,
    threads: Threads,
) -> Result<(Snapshot, LoadedFiles, Background), StartError> {
    let thread =
        Background::start("files", threads).map_err(|error| StartError::Thread(error.to_string()))?;
    let (world, config, identity) = (world.clone(), Arc::clone(config), identity.clone());
    let read = thread.run(move || read_here(&world, &config, &identity)).await;
    let read = read.ok_or_else(|| StartError::Thread("the thread that reads files panicked".to_owned()))?;
    let (snapshot, files) = read?;
    Ok((snapshot, files, thread))
}

fn read_here(
    world: &World,
    config: &NodeConfig,
    identity: &Identity,
) -> Result<(Snapshot, LoadedFiles), StartError> {
    let documents = Documents::new(config.documents.clone(), Arc::clone(&world.disk));
    let mut cache = DocumentCache::default();
    let loaded = documents.load_cached(&mut cache).map_err(StartError::Documents)?;
    loaded.warnings.iter().for_each(|warning| tracing::warn!(%warning, "documents"));
    let databases = DatabaseFiles::watcher(&config.geo, world);
    let snapshot = first_snapshot(world, config, identity, &loaded)?;
    Ok((snapshot, LoadedFiles { documents, loaded, cache, databases }))
}

fn first_snapshot(
    world: &World,
    config: &NodeConfig,
    identity: &Identity,
    loaded: &LoadedDocuments,
) -> Result<Snapshot, StartError> {
    let locator = geo::load(world, &config.geo).map_err(StartError::Geo)?;
    let own = identity.own();
    let region = reload::place(&loaded.policy, &own).map_err(StartError::Region)?;
    let policy = Arc::new(loaded.policy.clone());
    let CheckedPolicy { policy, pools } = CheckedPolicy::unchecked(policy, &own.region, world.clock.now());
    let request_counters = RequestCounters::new(&policy, worker::workers(config));
    // Clients cannot know the machine's uptime to the microsecond.
    let budgets = Arc::new(Budgets::new(&policy, world.clock.now().as_micros()));
    Ok(Snapshot {
        policy,
        locator: Arc::new(locator),
        mesh: Arc::new(MeshState::default()),
        pools,
        request_counters: Arc::new(request_counters),
        budgets,
        here: LocalNode { node: own.node.clone(), region },
    })
}
