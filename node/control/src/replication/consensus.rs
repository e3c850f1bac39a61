//! This node's part in the consensus of the voters: heartbeats, elections and leases. It never waits for the disk
//! or for a computation, so that neither a slow disk nor a large change costs the leader.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use graticule_gossip_core::NodeName;
use graticule_node_base::Moment;
use graticule_node_consensus::history::replica::{Replica, Role, VoterId, VoterMessage};
use graticule_node_consensus::history::{Catalogue, Condition, Notice, Progress};
use graticule_node_consensus::lease::{Answer, IncomingAsk, Steward};
use graticule_node_runtime::world::Clock;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::sleep;

use super::attendance::Attendance;
use crate::history::ConsensusCall;
use crate::peers::Mesh;

pub(super) mod saving;

use saving::SaveQueue;

/// The consensus, as the three loops of the history share it. It is never borrowed across an `await`.
pub(super) struct SharedConsensus {
    consensus: RefCell<Consensus>,
    /// Wakes the loop of the consensus.
    changed: Notify,
    /// Wakes the loop that saves.
    pub(super) unsaved: Notify,
    /// Wakes the loop of the documents, after a commit or an election.
    pub(super) advanced: Notify,
}

pub(super) struct Consensus {
    pub(super) node: NodeName,
    pub(super) replica: Replica,
    /// The catalogue after the entries that were applied.
    pub(super) catalogue: Arc<Catalogue>,
    /// The committed entries that the catalogue lacks.
    pub(super) committed: Vec<(u64, Bytes)>,
    pub(super) saves: SaveQueue,
    pub(super) attendance: Attendance,
    /// What the loop of the documents has found to be wrong.
    pub(super) condition: Condition,
    /// Whether a conflict with another node forbids this one to lead.
    pub(super) gives_way: bool,
    steward: Steward<oneshot::Sender<Answer>>,
    /// The state that was logged last.
    logged: Option<Office>,
    next_announcement: Moment,
}

/// Who leads, as far as the log of this node should say.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Office {
    term: u64,
    role: Role,
    leader: Option<NodeName>,
    abstention: Option<&'static str>,
}

impl SharedConsensus {
    pub(super) fn new(
        node: NodeName,
        replica: Replica,
        catalogue: Arc<Catalogue>,
        saves: SaveQueue,
    ) -> Rc<Self> {
        let consensus = Consensus {
            node,
            replica,
            catalogue,
            committed: Vec::new(),
            saves,
            attendance: Attendance::default(),
            condition: Condition::default(),
            gives_way: false,
            steward: Steward::default(),
            logged: None,
            next_announcement: Moment::default(),
        };
        let [changed, unsaved, advanced] = [(); 3].map(|()| Notify::new());
        Rc::new(Self { consensus: RefCell::new(consensus), changed, unsaved, advanced })
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Consensus) -> T) -> T {
        read(&self.consensus.borrow())
    }

    /// Changes the consensus, whose loop then executes the consequences.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Consensus) -> T) -> T {
        self.changed.notify_one();
        change(&mut self.consensus.borrow_mut())
    }

    /// Runs until the handles are dropped.
    pub(super) async fn run(&self, mut calls: mpsc::Receiver<ConsensusCall>, mesh: &Mesh, clock: &dyn Clock) {
        loop {
            let wait = self.step(mesh, clock.now());
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                call = calls.recv() => {
                    let Some(call) = call else { return };
                    self.consensus.borrow_mut().handle(call, clock.now());
                    // The asks of all nodes can be queued, and together they would delay probes.
                    tokio::task::yield_now().await;
                }
                () = sleep(wait) => {}
            }
        }
    }

    /// Does what is due, and returns the time until the next step.
    fn step(&self, mesh: &Mesh, now: Moment) -> Duration {
        let consensus = &mut *self.consensus.borrow_mut();
        let abstention = consensus.abstention(now);
        consensus.replica.set_abstaining(abstention.is_some());
        consensus.replica.tick(now);
        let mut has_advanced = consensus.execute(mesh, now);
        consensus.send_leases(now);
        has_advanced |= consensus.execute(mesh, now);
        let leader = consensus.replica.role().is_leader().then(|| consensus.replica.id().0);
        consensus.attendance.update(&consensus.catalogue, leader, now);
        let has_other_office = consensus.log_office(abstention, now);
        if has_other_office || now >= consensus.next_announcement {
            consensus.announce(mesh, now);
        }
        if has_advanced || has_other_office {
            self.advanced.notify_one();
        }
        if consensus.has_unsaved() {
            self.unsaved.notify_one();
        }
        consensus.replica.deadline().min(consensus.next_announcement).since(now)
    }
}

impl Consensus {
    fn handle(&mut self, call: ConsensusCall, now: Moment) {
        match call {
            ConsensusCall::Vote { from, voter, to, message } => {
                if VoterId(to) == self.replica.id()
                    && self.is_identity_of(voter, &from)
                    && let Ok(message) = VoterMessage::decode(message)
                {
                    self.attendance.hear(voter, now);
                    self.replica.receive(VoterId(voter), message, now);
                }
            }
            ConsensusCall::Ask { from, ask, reply } if self.steward.is_reigning() => {
                self.steward.handle_ask(IncomingAsk { from, ask: &ask, reply }, &mut self.replica, now);
            }
            ConsensusCall::Ask { ask, reply, .. } => {
                drop(reply.send(ask.redirect(self.leader(now).as_ref())));
            }
        }
    }

    /// Sends what the replica has ready. Returns whether it has committed entries.
    fn execute(&mut self, mesh: &Mesh, now: Moment) -> bool {
        let output = self.replica.ready();
        for (voter, message) in output.send {
            let mut encoded = BytesMut::new();
            message.encode(&mut encoded);
            self.notify(
                mesh,
                voter,
                &Notice::Vote { from: self.replica.id().0, to: voter.0, message: encoded.freeze() },
            );
        }
        for voter in output.snapshots {
            self.notify(mesh, voter, &Notice::Progress(Progress { is_needed: true, ..self.progress(now) }));
        }
        let has_committed = !output.committed.is_empty();
        self.committed.extend(output.committed);
        has_committed
    }

    /// Sends the answers about leases that the voters have confirmed.
    fn send_leases(&mut self, now: Moment) {
        // A reign begins with the holders according to all committed entries.
        if !self.committed.is_empty() && self.steward.begins_reign(&self.replica) {
            return;
        }
        for (reply, answer) in self.steward.poll(&mut self.replica, self.catalogue.holders(), now) {
            // The node may have stopped waiting.
            let _ = reply.send(answer);
        }
    }

    /// Returns why this node must not lead, if that is so.
    fn abstention(&self, now: Moment) -> Option<&'static str> {
        if self.replica.last().index < self.catalogue.index() {
            Some("other nodes have entries that its log lacks")
        } else if self.gives_way {
            Some("its history conflicts with that of another node")
        } else if self.saves.is_failing(now) && self.replica.voters().voters().count() > 1 {
            Some("it cannot save the history")
        } else {
            None
        }
    }

    /// Logs elections and their results. Returns whether there is news.
    fn log_office(&mut self, abstention: Option<&'static str>, now: Moment) -> bool {
        let abstention = abstention.filter(|_| self.is_voter());
        let office = Office {
            term: self.replica.term(),
            role: self.replica.role(),
            leader: self.leader(now),
            abstention,
        };
        let Some(before) = self.logged.replace(office.clone()).filter(|before| *before != office) else {
            return false;
        };
        let term = office.term;
        match (&office.leader, &before.leader, abstention) {
            (_, _, Some(reason)) if before.role.is_leader() => {
                tracing::error!(term, reason, "stopped leading the history");
            }
            (Some(leader), former, _) if former.as_ref() != Some(leader) || before.term != term => {
                tracing::info!(term, %leader, "elected a leader of the history");
            }
            _ if office.role.is_candidate() => {
                tracing::info!(term, "began an election for the leader of the history");
            }
            (None, Some(leader), _) => tracing::warn!(term, %leader, "lost the leader of the history"),
            _ => {}
        }
        true
    }

    /// Tells all connected nodes how much of the history this one has.
    pub(super) fn announce(&mut self, mesh: &Mesh, now: Moment) {
        self.next_announcement = now + ANNOUNCE_INTERVAL;
        if self.catalogue.index() > 0 {
            mesh.broadcast(&Notice::Progress(self.progress(now)));
        }
    }

    /// Returns what other nodes have to know about the history of this one.
    pub(super) fn progress(&self, now: Moment) -> Progress {
        let listed = self.catalogue.voters().find(|voter| voter.is_voter && voter.node == self.node);
        let is_log_behind = listed.is_some_and(|voter| {
            voter.id != self.replica.id().0 || self.replica.last().index < self.catalogue.index()
        });
        Progress {
            leader: self.leader(now).map(|leader| leader.to_string()),
            silent_voters: self.replica.role().is_leader().then(|| self.attendance.silent.clone()),
            condition: Some(Condition {
                is_disk_failing: self.saves.is_failing(now),
                is_log_behind,
                ..self.condition.clone()
            }),
            ..Progress::of(&self.catalogue)
        }
    }

    /// Returns the name of the leader, if this node is a voter and sees one.
    pub(super) fn leader(&self, now: Moment) -> Option<NodeName> {
        self.node_of(self.replica.active_leader(now).filter(|_| self.is_voter())?)
    }

    /// Returns whether this node is a voter. One that was removed may know that only from the catalogue.
    pub(super) fn is_voter(&self) -> bool {
        let id = self.replica.id();
        let is_removed = self.catalogue.voters().any(|voter| voter.id == id.0 && !voter.is_voter);
        !is_removed && self.replica.voters().voters().any(|voter| voter == id)
    }

    fn notify(&self, mesh: &Mesh, voter: VoterId, notice: &Notice) {
        if let Some(node) = self.node_of(voter) {
            mesh.notify(&node, notice);
        }
    }

    /// Returns the name of the node with this voter.
    pub(super) fn node_of(&self, voter: VoterId) -> Option<NodeName> {
        let known = self.catalogue.voters().find(|known| known.id == voter.0);
        known.map(|known| known.node.clone())
    }

    /// Returns whether `node` may send messages as `voter`. A node that lags behind does not know all voters
    /// yet, and accepts the messages that let it catch up.
    fn is_identity_of(&self, voter: u64, node: &NodeName) -> bool {
        self.catalogue.voters().all(|known| (known.id == voter) == (known.node == *node) || !known.is_voter)
    }
}

/// How often a node repeats how much of the history it has, for nodes that have missed it.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
