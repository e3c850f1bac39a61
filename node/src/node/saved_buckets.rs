//! Saves the token buckets of slowly refilling rate limits at a stop, and restores them at the next start, so that a restart
//! does not refill them. A failure here prevents neither the stop nor the start.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use graticule_node_base::RegionIndex;
use graticule_node_config::config::NodeConfig;
use graticule_node_data::{Change, DataDirectory, Invalid, Store, StoreKind};
use graticule_node_policy::policy::Policy;
use graticule_node_routing::budget::{Budgets, SavedBuckets, SavedBucketsError};
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::world::{Clock, World};
use graticule_node_state::NodeState;
use tokio::time::timeout;

/// The file with a node's saved buckets.
#[derive(Debug, Clone)]
pub(super) struct BucketFile {
    store: Store,
    clock: Arc<dyn Clock>,
    node: String,
    /// The memory for the buckets of clients.
    bytes_max: u64,
}

impl BucketFile {
    pub(super) fn new(world: &World, config: &NodeConfig, data: &DataDirectory) -> Self {
        Self {
            store: data.store(StoreKind::Buckets),
            clock: Arc::clone(&world.clock),
            node: config.name.to_string(),
            bytes_max: config.bucket_bytes_max,
        }
    }

    /// Returns the limiters for the node's first policy, with the saved buckets if there are any. Blocks.
    pub(super) fn restore(&self, policy: &Policy) -> Budgets {
        let saved =
            self.store.load_usable("", SavedBuckets::BYTES_MAX, |bytes| self.decode(&bytes)).flatten();
        let now = self.clock.now();
        // Clients cannot know the machine's uptime to the microsecond.
        let seed = BuildHasherDefault::<DefaultHasher>::new().hash_one((now, &self.node));
        saved.map_or_else(
            || Budgets::within(self.bytes_max, policy, seed),
            |saved| saved.restore(self.bytes_max, policy, now),
        )
    }

    /// Empties the file if it has contents, so that they do not outlast the rules that permitted them.
    pub(super) fn clear(&self, shared: &Arc<NodeState>) {
        if self.store.read("", 0).is_err_and(|error| error.kind() == io::ErrorKind::FileTooLarge) {
            self.store.queue("", Change::Redact(Vec::new()));
        }
        self.store.on_erasure(shared, |_, store, _| async move { store.flush().await });
    }

    /// Writes the buckets that are worth saving, if there are any. The workers must have stopped.
    pub(super) async fn save(&self, snapshot: &Snapshot) {
        if !snapshot.budgets.all().is_empty()
            && let Err(error) = self.write_in_background(snapshot).await
        {
            tracing::warn!(%error, "cannot save rate limits; they may start afresh");
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<Option<SavedBuckets>, Invalid> {
        match SavedBuckets::decode(bytes, &self.node, self.wall()) {
            Ok(saved) => Ok(Some(saved)),
            Err(_) if bytes.is_empty() => Ok(None),
            Err(SavedBucketsError::Damaged) => Err(Invalid::Damaged),
            Err(SavedBucketsError::Version(_)) => Err(Invalid::Newer),
            Err(SavedBucketsError::OtherNode) => Err(Invalid::Foreign),
            Err(error @ SavedBucketsError::ClockSetBack(_)) => {
                tracing::warn!(%error, "cannot restore rate limits; they start afresh");
                Ok(None)
            }
        }
    }

    async fn write_in_background(&self, snapshot: &Snapshot) -> io::Result<()> {
        let file = self.clone();
        let budgets = Arc::clone(&snapshot.budgets);
        let here = snapshot.here.region;
        timeout(SAVE_TIMEOUT, self.store.run(move |_| file.write(&budgets, here))).await?
    }

    fn write(&self, budgets: &Budgets, here: RegionIndex) -> io::Result<()> {
        let wall = self.wall();
        let encoded = SavedBuckets::encode(budgets, &self.node, here, self.clock.now(), wall);
        encoded.map_or(Ok(()), |bytes| self.store.replace("", &bytes))
    }

    fn wall(&self) -> Duration {
        self.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default()
    }
}

/// How long a stopping node waits for its disk.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);
