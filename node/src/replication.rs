//! Replicates the history of the fleet's documents: one task for each node that takes part.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use graticule_node_core::history::replica::Replica;
use graticule_node_core::history::{Catalogue, DocumentsInForce, Response, Rollouts, SubmitError};
use graticule_node_core::lease::{Answer, Steward};
use tokio::sync::{mpsc, oneshot, watch};

use crate::history::documents_disk::DocumentsDisk;
use crate::history::store::Store;
use crate::history::{HistoryCall, HistoryState, TrustedKeys};
use crate::peers::Mesh;
use crate::task::Background;
use crate::world::World;

mod applying;
mod attendance;
mod fetching;
mod founding;
mod pending;
mod requests;
mod rollouts;
mod seeds;
mod start;
mod stewardship;
mod task;
mod voter_change;

use attendance::Attendance;
use fetching::Fetching;
use pending::PendingRequests;
pub(crate) use start::open;
use voter_change::PendingVoterChange;

/// Maintains the history on this node.
pub(crate) struct Driver {
    parts: Box<DriverParts>,
    mesh: Rc<Mesh>,
    /// For messages that other tasks send back to this one.
    calls: mpsc::WeakSender<HistoryCall>,
    pending: PendingRequests,
    fetching: Fetching,
    attendance: Attendance,
    rollouts: Rollouts,
    steward: Steward<oneshot::Sender<Answer>>,
    voter_change: PendingVoterChange,
    /// Requests that documents be read again.
    reload: mpsc::Sender<oneshot::Sender<()>>,
    state: watch::Sender<Arc<HistoryState>>,
}

/// The state of the history when the node starts.
#[derive(Debug)]
pub(crate) struct DriverParts {
    world: World,
    background: Arc<Background>,
    /// The file of the store.
    path: PathBuf,
    /// `None` while a transaction is being written, and after an error.
    store: Option<Store>,
    replica: Replica,
    catalogue: Arc<Catalogue>,
    keys: Arc<TrustedKeys>,
    in_force: Arc<DocumentsInForce>,
    disk: Arc<DocumentsDisk>,
}

impl DriverParts {
    /// Returns the thread that verifies and saves documents.
    pub(crate) fn background(&self) -> Arc<Background> {
        Arc::clone(&self.background)
    }
}

impl Driver {
    pub(crate) fn new(
        parts: Box<DriverParts>,
        mesh: Rc<Mesh>,
        (calls, state): (mpsc::WeakSender<HistoryCall>, watch::Sender<Arc<HistoryState>>),
        reload: mpsc::Sender<oneshot::Sender<()>>,
    ) -> Self {
        let (pending, fetching) = (PendingRequests::default(), Fetching::default());
        let rollouts = Rollouts::default();
        let voter_change = PendingVoterChange::default();
        Self {
            parts,
            mesh,
            calls,
            pending,
            fetching,
            rollouts,
            steward: Steward::default(),
            attendance: Attendance::default(),
            voter_change,
            reload,
            state,
        }
    }
}

fn unavailable(why: &str) -> Response {
    Response::Refused(SubmitError::Unavailable(why.to_owned()))
}

fn rejected(why: &(impl ToString + ?Sized)) -> Response {
    Response::Refused(SubmitError::Rejected(why.to_string()))
}
