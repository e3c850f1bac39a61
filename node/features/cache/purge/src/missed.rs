//! Keeps the purges that nodes have missed, in memory and in a file, and has peers copy them.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures_util::future::join_all;
use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_cache_core::{MissedPurge, MissedPurges};
use graticule_node_control::peer_calls::{Audience, Deadline, Pace};
use graticule_node_data::{DataDirectory, Invalid, Loaded, StateFile, StoreKind};
use graticule_node_runtime::world::{Clock, World};
use parking_lot::{Mutex, MutexGuard};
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
    clock: Arc<dyn Clock>,
    /// When the node has started, if it may have lost what it knew before.
    pub(super) known_since: Option<Moment>,
}

impl MissedPurgeStore {
    /// Reads the file in the directory `data`. `has_kept_data` says whether the node has run with that directory before.
    pub(super) fn open(world: &World, data: &DataDirectory, has_kept_data: bool) -> Self {
        let now = world.clock.now();
        let file = StateFile::new(data.store(StoreKind::Purges), MissedPurge::write(&[], now));
        let records = match file
            .load(MissedPurges::BYTES_MAX, |text| MissedPurge::read(text, now).ok_or(Invalid::Damaged))
        {
            Ok(Loaded::Current(records)) => Some(records),
            Ok(Loaded::Absent) => Some(Vec::new()),
            Ok(Loaded::Discarded | Loaded::Newer) | Err(_) => None,
        };
        let known_since = (!has_kept_data || records.is_none()).then_some(now);
        let mut table = MissedPurges::default();
        for record in records.unwrap_or_default() {
            table.add(record, || world.random.generator().random());
        }
        Self {
            table: Mutex::new(table),
            added: Notify::new(),
            file,
            saved_version: AtomicU64::new(0),
            clock: Arc::clone(&world.clock),
            known_since,
        }
    }

    pub(crate) fn table(&self) -> MutexGuard<'_, MissedPurges> {
        self.table.lock()
    }

    /// Returns when the table is durable. A failure is logged.
    pub(crate) async fn save(&self) -> io::Result<()> {
        let version = self.table().version();
        if self.saved_version.swap(version, Ordering::Relaxed) != version {
            self.file.set(MissedPurge::write(self.table().records(), self.clock.now()));
        }
        self.file.store().flush().await
    }
}

/// Keeps a purge that nodes have missed, and returns when it is durable and `witnesses` have copied it. A node that
/// returns then gets it from the first peer that it meets.
pub(super) async fn keep(purger: &Purger, purge: MissedPurge, witnesses: &[NodeName]) {
    let copying = add(purger, purge).into_iter().map(|id| have_copied(purger, id, witnesses));
    // Either of the two is enough, and neither can be made up for here.
    let _ = tokio::join!(purger.missed_purges.save(), join_all(copying));
}

async fn have_copied(purger: &Purger, id: u64, witnesses: &[NodeName]) {
    let call = &CopyRecord { holder: purger.peers.node.clone(), id };
    let ask = |node: NodeName| async move { purger.peers.ask(&node, call, None).await };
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
