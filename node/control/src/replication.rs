//! Replicates the history of the fleet's documents: one task for each node that takes part.
//!
//! The task has three loops, so that none waits for another: one exchanges messages with the voters, one waits for
//! the disk (both in `consensus`), and the `Driver` waits for computations about documents. They execute what
//! the state machines in [`graticule_node_consensus::replication`] decide.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_consensus::history::{Catalogue, DocumentsInForce};
use graticule_node_consensus::raft::Replica;
use graticule_node_consensus::replication::{CatchUp, Consensus};
use graticule_node_runtime::task::{Background, Threads};
use graticule_node_runtime::world::World;
use tokio::sync::{mpsc, oneshot};

use crate::history::documents_disk::DocumentsDisk;
use crate::history::file::HistoryFile;
use crate::history::{HistoryChannels, TrustedKeys};
use crate::peers::Mesh;

mod backfill;
mod consensus;
mod context;
mod documents;
mod driver;
mod erasure;
mod fetcher;
mod first_checks;
mod founding;
mod moves;
mod publisher;
mod requests;
mod rollouts;
mod seeds;
mod start;
mod start_error;
mod succession;

use consensus::{SaveQueue, SharedConsensus};
use context::Context;
use documents::Documents;
use driver::Driver;
pub use start::open;
pub use start_error::HistoryStartError;

/// The state of the history when the node starts.
#[derive(Debug)]
pub struct DriverParts {
    world: World,
    background: Arc<Background>,
    /// The thread that waits for the disk.
    disk_thread: Background,
    threads: Threads,
    file: HistoryFile,
    saves: SaveQueue,
    replica: Replica,
    catalogue: Arc<Catalogue>,
    keys: Arc<TrustedKeys>,
    in_force: Arc<DocumentsInForce>,
    disk: Arc<DocumentsDisk>,
    has_seeds: bool,
    stage_time: Duration,
    replaces_voters: bool,
}

impl DriverParts {
    /// Returns the thread that verifies documents.
    pub fn background(&self) -> Arc<Background> {
        Arc::clone(&self.background)
    }

    /// Returns the disk that presents the documents as files.
    pub fn documents_disk(&self) -> Arc<DocumentsDisk> {
        Arc::clone(&self.disk)
    }
}

/// Maintains the history until its handles are dropped. `reload` requests that documents be read again.
pub async fn run(
    parts: Box<DriverParts>,
    mesh: Rc<Mesh>,
    channels: HistoryChannels,
    reload: mpsc::Sender<oneshot::Sender<()>>,
) {
    let DriverParts {
        world,
        background,
        disk_thread,
        threads: _,
        file,
        saves,
        replica,
        catalogue,
        keys,
        in_force,
        disk,
        has_seeds,
        stage_time,
        replaces_voters,
    } = *parts;
    let clock = Arc::clone(&world.clock);
    let catch_up = CatchUp::new(&catalogue, &keys.node, has_seeds, clock.now());
    let consensus = Consensus::new(keys.node.clone(), replica, Arc::clone(&catalogue));
    let consensus = SharedConsensus::new(consensus, saves, Rc::clone(&mesh));
    let context = Rc::new(Context {
        world,
        background,
        keys,
        consensus,
        mesh,
        calls: channels.sender,
        stage_time,
        replaces_voters,
    });
    let documents = Documents::new(Rc::clone(&context), catalogue, in_force, disk, reload);
    let driver = Box::new(Driver::new(Rc::clone(&context), documents, catch_up, channels.state));
    let erasure_orders = file.place.erasure_orders();
    tokio::select! {
        biased;
        () = context.consensus.run(channels.consensus_calls, &*clock) => {}
        () = context.consensus.run_saves(file, channels.reads, &disk_thread, &*clock) => {}
        () = Box::pin(erasure::run(&context, erasure_orders)) => {}
        () = Box::pin(backfill::run(&context, &channels.reader)) => {}
        () = Box::pin(driver.run(channels.calls)) => {}
    }
}
