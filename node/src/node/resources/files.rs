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

/// The documents, before anything is done with them.
pub(super) struct ParsedFiles {
    documents: Documents,
    loaded: LoadedDocuments,
    cache: DocumentCache,
    /// The thread that has read them.
    thread: Background,
}

impl Loader {
    /// Reads the documents on a new thread. This has no effect, so their signatures may be checked meanwhile.
    pub(super) async fn parse_in_background(self) -> Result<ParsedFiles, StartError> {
        let thread = Background::start_urgent("files", self.threads).map_err(StartError::thread)?;
        let documents = Documents::new(self.config.documents.clone(), Arc::clone(&self.world.disk));
        let is_copied = self.config.history.is_none();
        let parse = move || {
            let mut cache = DocumentCache::new(is_copied);
            documents.load_cached(&mut cache).map(|loaded| (documents, loaded, cache))
        };
        let parsed = thread.run(parse).await.map_err(|_| StartError::thread(PANICKED))?;
        let (documents, loaded, cache) = parsed.map_err(StartError::Documents)?;
        Ok(ParsedFiles { documents, loaded, cache, thread })
    }

    /// Reads the other files, and makes the first snapshot of the documents.
    pub(super) async fn complete_in_background(self, parsed: ParsedFiles) -> Result<ReadFiles, StartError> {
        let ParsedFiles { documents, loaded, cache, thread } = parsed;
        let read = thread.run(move || self.complete(documents, loaded, cache)).await;
        let (snapshot, files) = read.map_err(|_| StartError::thread(PANICKED))??;
        Ok(ReadFiles { snapshot, files, thread })
    }

    fn complete(
        &self,
        documents: Documents,
        mut loaded: LoadedDocuments,
        cache: DocumentCache,
    ) -> Result<(Snapshot, LoadedFiles), StartError> {
        reload::worth_logging(&loaded.warnings).for_each(|warning| tracing::warn!(%warning, "documents"));
        let mut lives = LivesFile::open(&self.world, &self.config, &self.data);
        let obstacles = lives.obstacles(&loaded.documents);
        if !obstacles.is_empty() {
            return Err(StartError::Documents(obstacles));
        }
        // The first reload finds the same errors, and reports them.
        lives.follow(&mut loaded);
        let databases = DatabaseFiles::watcher(&self.config.geo, &self.world);
        let snapshot = self.first_snapshot(&loaded)?;
        let shares_copied_files = self.config.shares_copied_files();
        Ok((snapshot, LoadedFiles { documents, loaded, cache, shares_copied_files, lives, databases }))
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
        let budgets = Arc::new(BucketFile::new(world, config, &self.data).restore(&policy));
        Ok(Snapshot {
            policy,
            locator: Arc::new(locator),
            mesh: Arc::new(MeshState::default()),
            pools,
            request_counters: Arc::new(request_counters),
            budgets,
            cordons: Arc::default(),
            dials: Arc::default(),
            placements: Arc::default(),
            weights: Arc::default(),
            feeds: Arc::default(),
            here: LocalNode { node: own.node, region },
        })
    }
}

const PANICKED: &str = "the thread that reads files panicked";
