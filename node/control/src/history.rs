//! The history of the fleet's documents on this node: its storage, its replication, and the documents that
//! are in force here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip_core::{MeshName, NodeName};
use graticule_node_api::history::HistoryConflict;
use graticule_node_base::BodyError;
use graticule_node_base::signer_key::SignerKey;
use graticule_node_consensus::history::{
    Catalogue, ChangeReport, DocumentPath, DocumentsInForce, Entry, KeptText, MoveCheck, Notice, Pages,
    Progress, RecoveryProof, RejectedDocument, Relation, Request, Response, RootSigners, SignedDocument,
    SignerRights, Snapshot, SubmitError,
};
use graticule_node_consensus::lease::{Answer, Ask};
use graticule_node_consensus::replication::Transfer;
use graticule_node_runtime::task::Background;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

mod backup_error;
pub(crate) mod conflicts;
pub mod documents_disk;
pub mod file;
mod frames;
mod journal;
mod offline_error;
mod peek;
mod prepared;
pub(crate) mod saved;
pub mod signing_key;
pub(crate) mod texts;

pub use backup_error::BackupError;
pub use frames::Frames;
pub(crate) use journal::{Journal, JournalState};
pub use offline_error::OfflineError;
pub use peek::saved_policy;
pub use prepared::{PreparedNode, prepare};
pub use saved::Damage;
pub use texts::TextsError;
use texts::{FileJob, FileReader};

/// What the rest of the node knows about the history, and sends to it. Cheap to clone.
#[derive(Debug, Clone)]
pub struct HistoryHandle {
    calls: mpsc::Sender<HistoryCall>,
    consensus_calls: mpsc::Sender<ConsensusCall>,
    state: watch::Receiver<Arc<HistoryState>>,
    background: Arc<Background>,
    reader: FileReader,
    pub(crate) journal: watch::Sender<JournalState>,
}

/// The other ends of the channels of a [`HistoryHandle`].
pub struct HistoryChannels {
    /// For messages that the task of the history sends to itself.
    pub(crate) sender: mpsc::WeakSender<HistoryCall>,
    pub(crate) calls: mpsc::Receiver<HistoryCall>,
    pub(crate) consensus_calls: mpsc::Receiver<ConsensusCall>,
    pub(crate) state: watch::Sender<Arc<HistoryState>>,
    pub(crate) reader: FileReader,
    pub(crate) reads: mpsc::Receiver<FileJob>,
}

/// The state of the history on this node.
#[derive(Debug, Default)]
pub struct HistoryState {
    /// All documents, changes and voters.
    pub catalogue: Arc<Catalogue>,
    /// The state of the voters and of other nodes.
    pub status: HistoryStatus,
    /// The documents that are not in force because of their signatures.
    pub rejected: Vec<RejectedDocument>,
    /// Whether the node has started without the current version of a document, because it cannot load that.
    pub has_stepped_back: bool,
    /// What this node tells others about it.
    pub progress: Progress,
    /// The signers and their rights; `None` before there is a history.
    pub rights: Option<Arc<SignerRights>>,
    /// The number of the presentation as files that has the documents of `catalogue`.
    pub presentation: u64,
}

/// The state of the history in the fleet, as far as this node and those connected to it can tell.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct HistoryStatus {
    /// The node that decides about changes, if it is known.
    pub leader: Option<NodeName>,
    /// The leader of other nodes, if this one has no `leader`.
    pub unreachable_leader: Option<NodeName>,
    /// The voters that do not respond to the leader.
    pub silent_voters: Vec<String>,
    pub conflicts: Vec<HistoryConflict>,
    /// The nodes that cannot save the history.
    pub failing_disks: Vec<String>,
    /// The nodes that have given up changes for a recovery, until the next change.
    pub discarded_on: Vec<String>,
    /// The nodes that have announced other documents or changes than this node has.
    pub differing_nodes: Vec<String>,
    /// Whether this node has asked the reachable nodes for newer documents since its start.
    pub has_started: bool,
    /// Whether one of them has announced entries that this node lacks.
    pub is_behind: bool,
}

/// A message that must not wait for computations about documents.
#[derive(Debug)]
pub(crate) enum ConsensusCall {
    /// A message of `voter` on the node `from`, for the voter `to`.
    Vote { from: NodeName, voter: u64, to: u64, message: Bytes },
    /// An ask for leases of budgets.
    Ask { from: NodeName, ask: Ask, reply: oneshot::Sender<Answer> },
}

/// A message about documents or voters.
#[derive(Debug)]
pub(crate) enum HistoryCall {
    /// What another node has announced.
    Progress { from: NodeName, progress: Box<Progress> },
    /// A request. One that only the leader can fulfil is forwarded to it, unless another node has already
    /// forwarded it.
    Request { request: Request, is_forwarded: bool, reply: oneshot::Sender<Response> },
    /// Asks for the records that were modified after the entry at `since`.
    Pages { since: u64, reply: oneshot::Sender<Pages> },
    /// Begins a history with these documents.
    Found { documents: Vec<SignedDocument>, is_rebuild: bool, reply: oneshot::Sender<Response> },
    /// Continues the history of a snapshot with this node as the only voter.
    Restore { snapshot: Box<Snapshot>, proof: Box<RecoveryProof>, reply: oneshot::Sender<Response> },
    /// Continues the history with this node as the only voter, after the others were lost.
    Recover { proof: Box<RecoveryProof>, reply: oneshot::Sender<Response> },
    /// Asks for a response when the voters can do without this node, which is shutting down.
    HandOver(oneshot::Sender<()>),
    /// What another node has responded to a request for missing records.
    Fetched(Box<Fetched>),
    /// What `node` reports about the rollout of a change.
    Reported { change: u64, node: NodeName, report: ChangeReport },
    /// A node has said whether it is ready for the end of a move.
    Checked { change: u64, node: NodeName, check: MoveCheck },
    /// The number by which `node` can become a voter.
    Identified { node: NodeName, identity: Result<u64, SubmitError>, reply: oneshot::Sender<Response> },
}

/// The response to a request for records.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(crate) transfer: Transfer,
    pub(crate) response: Result<Vec<Bytes>, BodyError>,
}

/// The identity of this node and the keys that it trusts.
#[derive(Debug)]
pub(crate) struct TrustedKeys {
    /// The mesh that documents are signed for.
    pub mesh: MeshName,
    pub node: NodeName,
    /// The keys of the root signers.
    pub(crate) root: Vec<SignerKey>,
}

impl HistoryState {
    /// Returns the names of the voters.
    pub fn voters(&self) -> Vec<NodeName> {
        self.catalogue.voters().filter(|voter| voter.is_voter).map(|voter| voter.node.clone()).collect()
    }
}

impl HistoryStatus {
    /// Returns how long it is worth looking for a leader that takes a request.
    fn leader_wait_max(&self) -> Duration {
        if self.leader.is_some() || !self.has_started {
            REQUEST_TIME_MAX
        } else if self.unreachable_leader.is_some() {
            HEARSAY_TIME_MAX
        } else {
            ELECTION_TIME_MAX
        }
    }

    /// Returns why no leader has decided a request. `doubt` ends the message.
    fn why_unanswered(&self, doubt: &str) -> SubmitError {
        SubmitError::Unavailable(match (&self.leader, &self.unreachable_leader) {
            _ if !self.has_started => {
                format!("this node is still starting; try again, or call another node{doubt}")
            }
            (Some(leader), _) => format!(
                "the leader `{leader}` is starting or busy, or this node cannot reach the leader; try again{doubt}"
            ),
            (None, Some(leader)) => {
                format!(
                    "this node cannot reach the leader `{leader}`, which others follow; call one of them{doubt}"
                )
            }
            (None, None) => {
                return SubmitError::NoMajority(format!(
                    "of the voters can be reached, or they have no leader{doubt}"
                ));
            }
        })
    }
}

impl TrustedKeys {
    /// Returns the documents of `catalogue` that are in force on this node.
    pub(crate) fn in_force(&self, catalogue: &Catalogue, previous: &DocumentsInForce) -> DocumentsInForce {
        DocumentsInForce::of(catalogue, &self.node, self.root_signers(), previous)
    }

    pub(crate) fn root_signers(&self) -> RootSigners<'_> {
        RootSigners { mesh: &self.mesh, keys: &self.root }
    }

    pub(crate) fn rights(&self, documents: &DocumentsInForce) -> SignerRights {
        SignerRights::new(self.mesh.clone(), &self.root, documents.fleet().as_ref())
    }
}

impl HistoryHandle {
    /// Creates a handle whose long computations run on `background`.
    pub fn new(background: Arc<Background>) -> (Self, HistoryChannels) {
        let (sender, calls) = mpsc::channel(CALLS_MAX);
        let (consensus_sender, consensus_calls) = mpsc::channel(CALLS_MAX);
        let (state, receiver) = watch::channel(Arc::default());
        let (reader, reads) = FileReader::new();
        let channels = HistoryChannels {
            sender: sender.downgrade(),
            calls,
            consensus_calls,
            state,
            reader: reader.clone(),
            reads,
        };
        (
            Self {
                calls: sender,
                consensus_calls: consensus_sender,
                state: receiver,
                background,
                reader,
                journal: watch::Sender::default(),
            },
            channels,
        )
    }

    /// Waits until this node has asked the reachable nodes for newer documents, and has copied those.
    pub async fn started(&self) {
        self.until(|state| state.status.has_started).await;
    }

    /// Waits until this node has everything that other nodes have announced.
    pub async fn caught_up(&self) {
        self.until(|state| !state.status.is_behind).await;
    }

    /// Waits until this draining node can stop without costing a majority that another node could save.
    pub async fn hand_over(&self) {
        let state = self.state();
        let is_known = state.progress.candidacy.is_some_and(|own| state.catalogue.voter(own.id).is_some());
        let (reply, response) = oneshot::channel();
        if is_known && self.calls.send(HistoryCall::HandOver(reply)).await.is_ok() {
            // An error means that the history has stopped.
            let _ = response.await;
        }
    }

    /// Waits until the voters are not `voters`.
    pub(crate) async fn other_voters(&self, voters: &[NodeName]) {
        self.until(|state| state.voters() != voters).await;
    }

    /// Waits until the state satisfies a condition; for ever if the node stops before.
    pub async fn until(&self, holds: impl Fn(&HistoryState) -> bool) {
        if self.state.clone().wait_for(|state| holds(state)).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Returns this node's answer to an ask for leases, unless the ask is dropped.
    pub(crate) async fn ask_for_leases(&self, from: NodeName, ask: Ask) -> Option<Answer> {
        let (reply, answer) = oneshot::channel();
        self.consensus_calls.try_send(ConsensusCall::Ask { from, ask, reply }).ok()?;
        answer.await.ok()
    }

    /// Runs a job that copies so many `bytes`, on the background thread if that takes long.
    pub(crate) async fn copying<T: Send + 'static>(
        &self,
        bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        if bytes <= INLINE_BYTES_MAX { Some(job()) } else { self.background.run(job).await.ok() }
    }

    /// Runs a step of a backup on the background thread.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, BackupError> {
        self.background.run(job).await.map_err(|_| BackupError::Panicked)
    }

    /// Returns the encoded response to a request of another node.
    pub async fn respond(&self, request: Request) -> Bytes {
        let response = match request {
            Request::Texts(queries) => return self.reader.respond(queries).await.into(),
            request => self.call(|reply| HistoryCall::Request { request, is_forwarded: true, reply }).await,
        };
        response.encode().into()
    }

    /// Returns the records that were modified after the entry at `since`, unless the node is stopping.
    pub(crate) async fn pages(&self, since: u64) -> Option<Pages> {
        let (reply, pages) = oneshot::channel();
        self.calls.send(HistoryCall::Pages { since, reply }).await.ok()?;
        pages.await.ok()
    }

    /// Encodes a page, and returns it with the remaining ones, if there are any.
    pub(crate) async fn next_page(&self, mut pages: Pages) -> Option<(Bytes, Option<Pages>)> {
        let encode = move || Some((pages.next()?, (!pages.is_finished()).then_some(pages)));
        self.background.run(encode).await.ok()?
    }

    /// Returns all kept texts of a document, the oldest first. Unlike [`Catalogue::texts`], it reads the disk.
    pub async fn texts(
        &self,
        catalogue: &Arc<Catalogue>,
        path: &DocumentPath,
    ) -> Result<Vec<KeptText>, TextsError> {
        let archived = match catalogue.archived(path) {
            Some(query) => self.reader.texts(query).await?,
            None => Vec::new(),
        };
        let catalogue = Arc::clone(catalogue);
        let path = path.clone();
        self.background
            .run(move || catalogue.texts_with(&path, &archived))
            .await
            .map_err(|_| TextsError::Stopped)
    }

    pub fn state(&self) -> Arc<HistoryState> {
        Arc::clone(&self.state.borrow())
    }

    /// Passes on a message from another node. Drops it if too many are waiting, because nodes repeat what
    /// matters.
    pub(crate) fn notice(&self, from: NodeName, notice: Notice) {
        match notice {
            Notice::Vote { from: voter, to, message } => {
                let _ = self.consensus_calls.try_send(ConsensusCall::Vote { from, voter, to, message });
            }
            Notice::Progress(progress) => {
                let _ = self.calls.try_send(HistoryCall::Progress { from, progress: Box::new(progress) });
            }
        }
    }

    /// Returns the leader's response to a request. If there is no leader, it waits for an election.
    pub async fn request(&self, request: Request) -> Response {
        let is_repeatable =
            matches!(request, Request::Submit(Entry::Change(_) | Entry::Placements(_)) | Request::Confirm);
        // A leader without a majority may have been replaced, or its followers may only be restarting.
        let may_retry = |error: &SubmitError| {
            matches!(error, SubmitError::NotLeader { .. })
                || is_repeatable && matches!(error, SubmitError::NoMajority(_))
        };
        let attempts = async {
            let mut started_at = Instant::now();
            loop {
                match self.ask_leader(&request, is_repeatable).await {
                    None => started_at = Instant::now(),
                    Some(Response::Refused(error)) if may_retry(&error) => {
                        if started_at.elapsed() >= self.state().status.leader_wait_max() {
                            return None;
                        }
                        sleep(ELECTION_POLL_INTERVAL).await;
                    }
                    response => return response,
                }
            }
        };
        timeout(REQUEST_TIME_MAX, attempts).await.ok().flatten().unwrap_or_else(|| {
            let doubt = "; if a leader has received the change, it may still take effect, see `graticule history show`";
            let doubt = if request == Request::Confirm { "" } else { doubt };
            Response::Refused(self.state().status.why_unanswered(doubt))
        })
    }

    /// Makes one attempt. Returns `None` if a leader has been elected since, and the request can be repeated.
    async fn ask_leader(&self, request: &Request, is_repeatable: bool) -> Option<Response> {
        let leader = self.state().status.leader.clone();
        // A node that is elected again after a restart has lost the call too.
        let election = async {
            self.until(|state| state.status.leader != leader).await;
            self.until(|state| state.status.leader.is_some()).await;
        };
        let request = request.clone();
        tokio::select! {
            biased;
            response = self.call(|reply| HistoryCall::Request { request, is_forwarded: false, reply }) => Some(response),
            () = election, if is_repeatable => None,
        }
    }

    /// Returns the state once it includes every change that the leader has received before this call.
    pub async fn confirmed_state(&self) -> Result<Arc<HistoryState>, SubmitError> {
        let leader = match self.request(Request::Confirm).await {
            Response::Confirmed(progress) => progress,
            Response::Refused(error) => return Err(error),
            _ => return Err(SubmitError::Unavailable("unexpected response".to_owned())),
        };
        let has_all = |state: &HistoryState| {
            state.catalogue.index() >= leader.index && state.catalogue.relation(&leader) == Relation::Same
        };
        let lagging =
            "this node lacks changes that the leader has; see `graticule status`, or use another node";
        timeout(CATCH_UP_TIME_MAX, self.until(has_all))
            .await
            .map_err(|_| SubmitError::Unavailable(lagging.to_owned()))?;
        Ok(self.state())
    }

    /// Begins a history with `documents`. `is_rebuild` says that it replaces a lost one.
    pub async fn found(&self, documents: Vec<SignedDocument>, is_rebuild: bool) -> Response {
        self.call(|reply| HistoryCall::Found { documents, is_rebuild, reply }).await
    }

    /// Continues the history of a snapshot, unless the fleet has one. `proof` is the signature of a root key.
    pub async fn restore(&self, snapshot: Box<Snapshot>, proof: RecoveryProof) -> Response {
        self.started().await;
        self.call(|reply| HistoryCall::Restore { snapshot, proof: Box::new(proof), reply }).await
    }

    /// Continues the history with this node as the only voter. `proof` is the operator's signature.
    pub async fn recover(&self, proof: RecoveryProof) -> Response {
        // Voters that are alive make a recovery needless, and other nodes may have later changes.
        self.started().await;
        self.call(|reply| HistoryCall::Recover { proof: Box::new(proof), reply }).await
    }

    async fn call(&self, call: impl FnOnce(oneshot::Sender<Response>) -> HistoryCall) -> Response {
        let (reply, response) = oneshot::channel();
        let sent = self.calls.send(call(reply)).await.is_ok();
        let stopped = || Response::unavailable("this node is stopping");
        if sent { response.await.unwrap_or_else(|_| stopped()) } else { stopped() }
    }
}

/// How long a request waits for a leader.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(10);
/// How long it waits while only other nodes name one. They may go on naming a lost leader for about 12 s.
const HEARSAY_TIME_MAX: Duration = Duration::from_secs(15);
/// How long a request may take altogether. Commands wait a little longer.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(24);
/// How long this node may take to get what the leader has confirmed.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(5);
/// The maximum number of queued messages of each kind.
const CALLS_MAX: usize = 256;
/// Copying this much takes less than a millisecond.
pub(crate) const INLINE_BYTES_MAX: usize = 1 << 20;
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests;
