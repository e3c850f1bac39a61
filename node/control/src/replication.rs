//! Replicates the history of the fleet's documents: one task for each node that takes part.
//!
//! The task has three loops, so that none waits for another: [`consensus`] exchanges messages with the voters,
//! [`saving`] waits for the disk, and the [`Driver`] for computations about documents.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_base::Moment;
use graticule_node_consensus::history::replica::Replica;
use graticule_node_consensus::history::{Catalogue, DocumentsInForce, Response, Rollouts, SubmitError};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::World;
use tokio::sync::{mpsc, oneshot, watch};

use crate::history::documents_disk::DocumentsDisk;
use crate::history::file::HistoryFile;
use crate::history::{HistoryCall, HistoryChannels, HistoryState, TrustedKeys};
use crate::peers::Mesh;

mod applying;
mod attendance;
mod consensus;
mod fetching;
mod founding;
mod pending;
mod requests;
mod rollouts;
mod seeds;
mod start;
mod startup;
mod task;
mod voter_change;

use consensus::SharedConsensus;
use consensus::saving::{self, SaveQueue};
use fetching::Fetching;
use pending::PendingRequests;
pub use start::open;
use startup::Startup;
use voter_change::PendingVoterChange;

/// Maintains the documents of the history on this node.
struct Driver {
    world: World,
    background: Arc<Background>,
    keys: Arc<TrustedKeys>,
    /// The same as that of the consensus.
    catalogue: Arc<Catalogue>,
    in_force: Arc<DocumentsInForce>,
    disk: Arc<DocumentsDisk>,
    consensus: Rc<SharedConsensus>,
    mesh: Rc<Mesh>,
    /// For messages that other tasks send back to this one.
    calls: mpsc::WeakSender<HistoryCall>,
    pending: PendingRequests,
    fetching: Fetching,
    startup: Startup,
    rollouts: Rollouts,
    voter_change: PendingVoterChange,
    /// Requests that documents be read again.
    reload: mpsc::Sender<oneshot::Sender<()>>,
    state: watch::Sender<Arc<HistoryState>>,
}

/// The state of the history when the node starts.
#[derive(Debug)]
pub struct DriverParts {
    world: World,
    background: Arc<Background>,
    /// The thread that waits for the disk.
    disk_thread: Background,
    file: HistoryFile,
    saves: SaveQueue,
    replica: Replica,
    catalogue: Arc<Catalogue>,
    keys: Arc<TrustedKeys>,
    in_force: Arc<DocumentsInForce>,
    disk: Arc<DocumentsDisk>,
    has_seeds: bool,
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
        file,
        saves,
        replica,
        catalogue,
        keys,
        in_force,
        disk,
        has_seeds,
    } = *parts;
    let clock = Arc::clone(&world.clock);
    let consensus = SharedConsensus::new(keys.node.clone(), replica, Arc::clone(&catalogue), saves);
    let driver = Box::new(Driver {
        startup: Startup::new(&catalogue, &keys.node, has_seeds, clock.now()),
        world,
        background,
        keys,
        catalogue,
        in_force,
        disk,
        consensus: Rc::clone(&consensus),
        mesh: Rc::clone(&mesh),
        calls: channels.sender,
        pending: PendingRequests::default(),
        fetching: Fetching::default(),
        rollouts: Rollouts::default(),
        voter_change: PendingVoterChange::default(),
        reload,
        state: channels.state,
    });
    tokio::select! {
        biased;
        () = consensus.run(channels.consensus_calls, &mesh, &*clock) => {}
        () = saving::run(&consensus, file, &disk_thread, &*clock) => {}
        () = Box::pin(driver.run(channels.calls)) => {}
    }
}

impl Driver {
    fn now(&self) -> Moment {
        self.world.clock.now()
    }

    fn is_leader(&self) -> bool {
        self.consensus.read(|consensus| consensus.replica.role().is_leader())
    }
}

fn unavailable(why: &str) -> Response {
    Response::Refused(SubmitError::Unavailable(why.to_owned()))
}

fn rejected(why: &(impl ToString + ?Sized)) -> Response {
    Response::Refused(SubmitError::Rejected(why.to_string()))
}

/// The response that makes the caller ask the leader again.
fn ask_again() -> Response {
    Response::Refused(SubmitError::NotLeader { leader: None })
}
