//! The history of the fleet's documents on this node: its storage, its replication, and the documents that
//! are in force here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip_core::{MeshName, NodeName};
use graticule_node_core::history::{
    Catalogue, ChangeReport, DocumentsInForce, Notice, Progress, RejectedDocument, Request, Response,
    SignedDocument, SignerKey, SignerRights, SubmitError,
};
use graticule_node_core::lease::{Answer, Ask};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use crate::task::Background;

pub(crate) mod documents_disk;
mod prepared;
pub(crate) mod saved;

pub(crate) use graticule_node_identity::signing_key;
pub use graticule_node_storage::history as store;
pub(crate) use prepared::{PreparedNode, prepare};

/// What the rest of the node knows about the history, and sends to it. Cheap to clone.
#[derive(Debug, Clone)]
pub struct HistoryHandle {
    calls: mpsc::Sender<HistoryCall>,
    state: watch::Receiver<Arc<HistoryState>>,
    background: Arc<Background>,
}

/// The state of the history on this node.
#[derive(Debug, Default)]
pub struct HistoryState {
    /// All documents, changes and voters.
    pub catalogue: Arc<Catalogue>,
    /// The node that decides about changes, if it is known.
    pub leader: Option<NodeName>,
    /// The voters that do not respond to the leader.
    pub silent_voters: Vec<String>,
    /// The documents that are not in force because of their signatures.
    pub rejected: Vec<RejectedDocument>,
    /// What this node tells others about it.
    pub progress: Progress,
    /// The number of recoveries and the highest index that another node has announced.
    pub heard: (u64, u64),
    /// The signers and their rights; `None` before there is a history.
    pub rights: Option<SignerRights>,
}

/// A message to the task that maintains the history.
#[derive(Debug)]
pub(crate) enum HistoryCall {
    /// A message from another node.
    Notice { from: NodeName, notice: Notice },
    /// A request. One that only the leader can fulfil is forwarded to it, unless another node has already
    /// forwarded it.
    Request { request: Request, is_forwarded: bool, answer: oneshot::Sender<Response> },
    /// An ask for leases of budgets.
    Ask { from: NodeName, ask: Ask, reply: oneshot::Sender<Answer> },
    /// Begins a history with these documents.
    Found { documents: Vec<SignedDocument>, answer: oneshot::Sender<Response> },
    /// Continues the history with this node as the only voter, after the others were lost.
    Recover { proof: SignedDocument, answer: oneshot::Sender<Response> },
    /// What another node has responded to a request for missing records.
    Fetched { from: NodeName, response: Result<Bytes, String> },
    /// What `node` reports about the rollout of a change.
    Reported { change: u64, node: NodeName, report: ChangeReport },
    /// The number by which `node` can become a voter.
    Identified { node: NodeName, identity: Result<u64, SubmitError>, answer: oneshot::Sender<Response> },
}

/// The identity of this node and the keys that it trusts.
#[derive(Debug)]
pub(crate) struct TrustedKeys {
    /// The mesh that documents are signed for.
    pub(crate) mesh: MeshName,
    /// The name of this node.
    pub(crate) node: NodeName,
    /// The keys of the root signers.
    pub(crate) root: Vec<SignerKey>,
}

impl HistoryState {
    /// Returns the names of the voters.
    pub(crate) fn voters(&self) -> Vec<NodeName> {
        self.catalogue.voters().filter(|voter| voter.is_voter).map(|voter| voter.node.clone()).collect()
    }
}

impl TrustedKeys {
    /// Returns the documents of `catalogue` that are in force on this node.
    pub(crate) fn in_force(&self, catalogue: &Catalogue, previous: &DocumentsInForce) -> DocumentsInForce {
        DocumentsInForce::of(catalogue, &self.node, (&self.mesh, &self.root), previous)
    }

    pub(crate) fn rights(&self, documents: &DocumentsInForce) -> SignerRights {
        SignerRights::new(self.mesh.clone(), &self.root, documents.fleet().as_ref())
    }
}

impl HistoryHandle {
    pub(crate) fn new(
        calls: mpsc::Sender<HistoryCall>,
        state: watch::Receiver<Arc<HistoryState>>,
        background: Arc<Background>,
    ) -> Self {
        Self { calls, state, background }
    }

    /// Waits until this node has everything that other nodes have announced.
    pub(crate) async fn caught_up(&self) {
        // The sender is dropped only when the node stops.
        let has = |state: &HistoryState| (state.progress.recoveries, state.progress.index);
        let _ = self.state.clone().wait_for(|state| has(state) >= state.heard).await;
    }

    /// Waits until the voters are not `voters`.
    pub(crate) async fn other_voters(&self, voters: &[NodeName]) {
        if self.state.clone().wait_for(|state| state.voters() != voters).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns this node's answer to an ask for leases, unless the ask is dropped.
    pub(crate) async fn ask_for_leases(&self, from: NodeName, ask: Ask) -> Option<Answer> {
        let (reply, answer) = oneshot::channel();
        self.calls.try_send(HistoryCall::Ask { from, ask, reply }).ok()?;
        answer.await.ok()
    }

    /// Returns the encoded response to a request of another node.
    pub(crate) async fn respond(&self, request: Request) -> Bytes {
        let response = self.call(|answer| HistoryCall::Request { request, is_forwarded: true, answer }).await;
        // All documents of a fleet take long to encode.
        let encoded = self.background.run(move || Bytes::from(response.encode())).await;
        encoded.unwrap_or_default()
    }

    /// Returns the current state.
    pub fn state(&self) -> Arc<HistoryState> {
        Arc::clone(&self.state.borrow())
    }

    /// Passes on a message from another node. Drops it if too many are waiting, because nodes repeat what
    /// matters.
    pub(crate) fn notice(&self, from: NodeName, notice: Notice) {
        let _ = self.calls.try_send(HistoryCall::Notice { from, notice });
    }

    /// Returns the leader's response to a request. If there is no leader, it waits for an election.
    pub(crate) async fn request(&self, request: Request) -> Response {
        let begun = Instant::now();
        while begun.elapsed() < ELECTION_TIME_MAX {
            let request = request.clone();
            match self.call(|answer| HistoryCall::Request { request, is_forwarded: false, answer }).await {
                Response::Refused(SubmitError::NotLeader { .. }) => sleep(ELECTION_POLL_INTERVAL).await,
                response => return response,
            }
        }
        Response::Refused(SubmitError::Unavailable(
            "no voter can be reached, or they have no leader".to_owned(),
        ))
    }

    /// Begins a history with `documents`.
    pub(crate) async fn found(&self, documents: Vec<SignedDocument>) -> Response {
        self.call(|answer| HistoryCall::Found { documents, answer }).await
    }

    /// Continues the history with this node as the only voter. `proof` is the operator's signature.
    pub(crate) async fn recover(&self, proof: SignedDocument) -> Response {
        self.call(|answer| HistoryCall::Recover { proof, answer }).await
    }

    async fn call(&self, call: impl FnOnce(oneshot::Sender<Response>) -> HistoryCall) -> Response {
        let (answer, answered) = oneshot::channel();
        let sent = self.calls.send(call(answer)).await.is_ok();
        let stopped = || Response::Refused(SubmitError::Unavailable("this node is stopping".to_owned()));
        if sent { answered.await.unwrap_or_else(|_| stopped()) } else { stopped() }
    }
}

/// How long a request waits for a leader.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(5);
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(250);
