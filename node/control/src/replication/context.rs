//! The handles that all parts of the replication task share.

use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_consensus::raft::{Replica, SavedLog, VoterId};
use graticule_node_consensus::replication::{CatchUp, Consensus};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::World;
use rand::Rng;
use tokio::sync::mpsc;

use super::consensus::SharedConsensus;
use crate::history::{HistoryCall, TrustedKeys};
use crate::peers::Mesh;

pub(super) struct Context {
    pub(super) world: World,
    /// The thread for computations about documents.
    pub(super) background: Arc<Background>,
    pub(super) keys: Arc<TrustedKeys>,
    pub(super) consensus: SharedConsensus,
    pub(super) mesh: Rc<Mesh>,
    /// For messages that other tasks send back to this one.
    pub(super) calls: mpsc::WeakSender<HistoryCall>,
    /// The setting `history.stage_time`.
    pub(super) stage_time: Duration,
    /// The setting `history.replace_voters`.
    pub(super) replaces_voters: bool,
}

impl Context {
    pub(super) fn now(&self) -> Moment {
        self.world.clock.now()
    }

    /// Returns the time of the wall clock in milliseconds since 1970.
    pub(super) fn wall_ms(&self) -> u64 {
        let wall = self.world.clock.wall().duration_since(std::time::UNIX_EPOCH);
        wall.unwrap_or_default().as_millis() as u64
    }

    pub(super) fn random(&self) -> u64 {
        self.world.random.generator().next_u64()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.consensus.read(Consensus::is_leader)
    }

    pub(super) fn leader(&self, catch_up: &CatchUp, now: Moment) -> Option<NodeName> {
        self.consensus.read(|consensus| catch_up.leader(consensus, now))
    }

    pub(super) fn new_replica(&self, id: VoterId, log: &SavedLog) -> Option<Replica> {
        let replica = Replica::new(id, log, self.random(), self.now());
        replica.inspect_err(|error| tracing::error!(%error, "cannot replace the log of the history")).ok()
    }

    /// Counts documents that were rejected because of their signatures.
    pub(super) fn count_rejected(&self, documents: usize) {
        self.mesh.shared().counters.documents_rejected.fetch_add(documents as u64, Ordering::Relaxed);
    }
}
