//! Reads the documents and geo databases at the start.
//!
//! They are read on the thread that also reloads them. Freed memory returns to the thread that has
//! allocated it, all at once at that thread's next allocation. This would block the control runtime when
//! the first documents are replaced.

use std::sync::Arc;

use graticule_node_control::documents::Documents;
use graticule_node_mesh::mesh::MeshState;
use graticule_node_policy::document::{DocumentCache, LoadedDocuments};
use graticule_node_proxy::upstream::checks::CheckedPolicy;
use graticule_node_routing::decide::{LocalNode, Snapshot};
use graticule_node_routing::pool::Pools;
use graticule_node_routing::request_counters::RequestCounters;
use graticule_node_runtime::task::Background;

use super::Loader;
use crate::node::lives::LivesFile;
use crate::node::reload::geo::{self, DatabaseFiles};
use crate::node::reload::{self, LoadedFiles};
use crate::node::saved_buckets::BucketFile;
use crate::node::{StartError, worker};

/// The result of reading the documents and geo databases.
pub(super) struct ReadFiles {
    /// The node's first snapshot, in which no backend has been checked yet.
    pub(super) snapshot: Snapshot,
    pub(super) files: LoadedFiles,
    /// The thread that has read them, for reloads.
    pub(super) thread: Background,
}

impl Loader {
    /// Reads the files on a new thread.
    pub(super) async fn read_in_background(self) -> Result<ReadFiles, StartError> {
        let thread = Background::start("files", self.threads).map_err(StartError::thread)?;
        let read = thread.run(move || self.read_here()).await;
        let (snapshot, files) =
            read.ok_or_else(|| StartError::thread("the thread that reads files panicked"))??;
        Ok(ReadFiles { snapshot, files, thread })
    }

    fn read_here(&self) -> Result<(Snapshot, LoadedFiles), StartError> {
        let documents = Documents::new(self.config.documents.clone(), Arc::clone(&self.world.disk));
        let mut cache = DocumentCache::default();
        let mut loaded = documents.load_cached(&mut cache).map_err(StartError::Documents)?;
        loaded.warnings.iter().for_each(|warning| tracing::warn!(%warning, "documents"));
        let mut lives = LivesFile::open(&self.world, &self.config);
        lives.follow(&mut loaded);
        let databases = DatabaseFiles::watcher(&self.config.geo, &self.world);
        let snapshot = self.first_snapshot(&loaded)?;
        Ok((snapshot, LoadedFiles { documents, loaded, cache, lives, databases }))
    }

    fn first_snapshot(&self, loaded: &LoadedDocuments) -> Result<Snapshot, StartError> {
        let Self { world, config, identity, .. } = self;
        let locator = geo::load(world, &config.geo).map_err(StartError::Geo)?;
        let own = identity.own();
        let region = reload::own_region(&loaded.policy, &own).map_err(StartError::Region)?;
        let policy = Arc::new(loaded.policy.clone());
        let CheckedPolicy { policy, pools } =
            CheckedPolicy::unchecked(policy, &own.region, Pools::new(self.net.clone()), world.clock.now());
        let request_counters = RequestCounters::new(&policy, worker::workers(config));
        let budgets = Arc::new(BucketFile::new(world, config, self.threads).restore(&policy));
        Ok(Snapshot {
            policy,
            locator: Arc::new(locator),
            mesh: Arc::new(MeshState::default()),
            pools,
            request_counters: Arc::new(request_counters),
            budgets,
            cordons: Arc::default(),
            here: LocalNode { node: own.node, region },
        })
    }
}
