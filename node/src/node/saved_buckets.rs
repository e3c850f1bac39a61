//! Keeps the buckets of slow budgets in the data directory from a stop to the next start. No failure here
//! prevents either of them.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use graticule_node_base::RegionIndex;
use graticule_node_config::config::NodeConfig;
use graticule_node_policy::policy::Policy;
use graticule_node_routing::budget::{Budgets, SavedBuckets};
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::{Background, Threads};
use graticule_node_runtime::world::{Clock, Disk, World};
use tokio::time::timeout;

/// The file with a node's saved buckets.
#[derive(Debug, Clone)]
pub(super) struct BucketFile {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    path: PathBuf,
    node: String,
    threads: Threads,
}

impl BucketFile {
    pub(super) fn new(world: &World, config: &NodeConfig, threads: Threads) -> Self {
        Self {
            disk: Arc::clone(&world.disk),
            clock: Arc::clone(&world.clock),
            path: config.data.join(FILE),
            node: config.name.to_string(),
            threads,
        }
    }

    /// Returns the limiters for the node's first policy, with the saved buckets if there are any. Blocks.
    pub(super) fn restore(&self, policy: &Policy) -> Budgets {
        let saved = self.read().unwrap_or_else(|error| {
            tracing::warn!(path = %self.path.display(), %error, "cannot restore rate limits; they start afresh");
            None
        });
        let now = self.clock.now();
        match saved {
            Some(saved) => saved.restore(policy, now),
            // Clients cannot know the machine's uptime to the microsecond.
            None => Budgets::new(policy, now.as_micros()),
        }
    }

    /// Empties the file if it has contents, so that they do not outlast the rules that permitted them.
    pub(super) fn clear(&self) {
        if self.disk.read(&self.path, 0).is_err_and(|error| error.kind() == io::ErrorKind::FileTooLarge)
            && let Err(error) = self.disk.replace(&self.path, &[]).or_else(|_| self.disk.remove(&self.path))
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot empty the file of saved rate limits");
        }
    }

    /// Writes the buckets that are worth saving, if there are any. The workers must have stopped.
    pub(super) async fn save(&self, snapshot: &Snapshot) {
        if !snapshot.budgets.all().is_empty()
            && let Err(error) = self.write_in_background(snapshot).await
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot save rate limits; they may start afresh");
        }
    }

    fn read(&self) -> io::Result<Option<SavedBuckets>> {
        match self.disk.read(&self.path, SavedBuckets::BYTES_MAX) {
            Ok(bytes) if bytes.is_empty() => Ok(None),
            Ok(bytes) => {
                SavedBuckets::decode(&bytes, &self.node, self.wall()).map(Some).map_err(io::Error::other)
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn write_in_background(&self, snapshot: &Snapshot) -> io::Result<()> {
        let thread = Background::start_urgent("buckets", self.threads)?;
        let file = self.clone();
        let budgets = Arc::clone(&snapshot.budgets);
        let policy = Arc::clone(&snapshot.policy);
        let here = snapshot.here.region;
        let written = timeout(SAVE_TIMEOUT, thread.run(move || file.write(&budgets, &policy, here))).await?;
        written.ok_or_else(|| io::Error::other("the thread that writes the file panicked"))?
    }

    fn write(&self, budgets: &Budgets, policy: &Policy, here: RegionIndex) -> io::Result<()> {
        let wall = self.wall();
        let Some(saved) = SavedBuckets::of(budgets, policy, here, self.clock.now()) else { return Ok(()) };
        self.disk.replace(&self.path, &saved.encode(&self.node, wall))
    }

    fn wall(&self) -> Duration {
        self.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

/// The name of the file in the data directory.
const FILE: &str = "buckets";
/// How long a stopping node waits for its disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);
