//! Keeps the purges that nodes have missed, in memory and in a file, and has peers copy them.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use graticule_gossip_core::NodeName;
use graticule_node_cache_core::{MissedPurge, MissedPurges};
use graticule_node_control::peer_calls::{Audience, Deadline, Pace};
use graticule_node_control::state_file::StateFile;
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::{Clock, World};
use graticule_node_shared::Moment;
use rand::RngExt;
use tokio::sync::Notify;

use crate::Purger;
use crate::calls::CopyRecord;

#[derive(Debug)]
pub(super) struct MissedPurgeStore {
    table: Mutex<MissedPurges>,
    pub(super) added: Notify,
    file: StateFile,
    saved_version: AtomicU64,
    is_failing: AtomicBool,
    clock: Arc<dyn Clock>,
    /// When the node has started, if it may have lost what it knew before.
    pub(super) known_since: Option<Moment>,
}

impl MissedPurgeStore {
    /// Reads the file in the directory `data`. `has_kept_data` says whether the node has run with that directory before.
    pub(super) fn open(world: &World, data: &Path, threads: Threads, has_kept_data: bool) -> Self {
        let now = world.clock.now();
        let path = data.join(FILE);
        let text = match world.disk.read(&path, MissedPurges::BYTES_MAX) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => MissedPurge::write(&[], now),
            Err(error) => error.to_string(),
        };
        let records = MissedPurge::read(&text, now);
        if records.is_none() {
            tracing::warn!(path = %path.display(), "cannot read the missed purges; nodes that were away empty their caches");
        }
        let known_since = (!has_kept_data || records.is_none()).then_some(now);
        let mut table = MissedPurges::default();
        for record in records.unwrap_or_default() {
            table.add(record, || world.random.generator().random());
        }
        Self {
            table: Mutex::new(table),
            added: Notify::new(),
            file: StateFile::new(Arc::clone(&world.disk), data, FILE, text, threads),
            saved_version: AtomicU64::new(0),
            is_failing: AtomicBool::new(false),
            clock: Arc::clone(&world.clock),
            known_since,
        }
    }

    pub(crate) fn table(&self) -> MutexGuard<'_, MissedPurges> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns when the table is durable. A failure is logged.
    pub(crate) async fn save(&self) -> Result<(), String> {
        let version = self.table().version();
        if self.saved_version.load(Ordering::Relaxed) == version {
            return Ok(());
        }
        let saved = self.file.save(|| MissedPurge::write(self.table().records(), self.clock.now())).await;
        let was_failing = self.is_failing.swap(saved.is_err(), Ordering::Relaxed);
        if let Err(error) = saved {
            if !was_failing {
                let path = self.file.path().display();
                tracing::warn!(%path, %error, "cannot save the missed purges; after a restart, only peers have them");
            }
            return Err(format!("{FILE}: {error}"));
        }
        self.saved_version.fetch_max(version, Ordering::Relaxed);
        Ok(())
    }
}

/// Keeps purges that nodes have missed, and returns when they are durable and `witnesses` have copied them. A node that
/// returns then gets them from the first peer that it meets.
pub(super) async fn keep(purger: &Purger, purges: Vec<MissedPurge>, witnesses: &[NodeName]) {
    let mut copying = Vec::new();
    for purge in purges {
        let token = purge.token.clone();
        copying.extend(
            add(purger, purge).into_iter().map(|id| have_copied(purger, id, token.clone(), witnesses)),
        );
    }
    // Either of the two is enough, and neither can be made up for here.
    let _ = tokio::join!(purger.missed_purges.save(), join_all(copying));
}

async fn have_copied(purger: &Purger, id: u64, token: Option<Arc<str>>, witnesses: &[NodeName]) {
    let call = &CopyRecord { holder: purger.peers.node.clone(), id };
    let token = token.as_deref();
    let ask = |node: NodeName| async move { purger.peers.ask(&node, call, token).await };
    purger.peers.ask_all(Audience::Nodes(witnesses.to_vec()), Pace::AllAtOnce, Deadline::PerCall, ask).await;
}

pub(super) fn add(purger: &Purger, purge: MissedPurge) -> Vec<u64> {
    let store = &purger.missed_purges;
    let mut table = store.table();
    let ids = table.add(purge, || purger.world.random.generator().random());
    purger.shared.cache.missed_purges.store(table.pending(), Ordering::Relaxed);
    store.added.notify_one();
    ids
}

/// The name of the file in the data directory.
const FILE: &str = "purges";
