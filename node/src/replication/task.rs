//! The loop of the task: it executes what the replica decides, and publishes the state of the history.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use graticule_gossip_core::NodeName;
use graticule_node_core::Moment;
use graticule_node_core::history::replica::{Output, VoterId, VoterMessage};
use graticule_node_core::history::{Notice, Progress};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::rollouts::REPORT_INTERVAL;
use super::{Driver, DriverParts};
use crate::history::store::Transaction;
use crate::history::{HistoryCall, HistoryState, saved};

impl Driver {
    /// Runs until the handles are dropped.
    pub(crate) async fn run(mut self, mut calls: mpsc::Receiver<HistoryCall>) {
        let mut announced = self.parts.world.clock.now();
        let mut reported = announced;
        self.publish();
        loop {
            let now = self.parts.world.clock.now();
            self.parts.replica.tick(now);
            self.execute().await;
            self.send_leases();
            self.execute().await;
            self.pending.expire(now, &self.parts.replica);
            self.voter_change.finish(&self.parts.replica, now);
            self.publish_leadership(now);
            if now.since(announced) >= ANNOUNCE_INTERVAL {
                announced = now;
                self.announce();
            }
            if now.since(reported) >= REPORT_INTERVAL {
                reported = now;
                self.conduct_rollouts().await;
                self.execute().await;
            }
            let wait = self.parts.replica.deadline().since(now).min(REPORT_INTERVAL);
            match timeout(wait, calls.recv()).await {
                Ok(Some(call)) => self.handle(call).await,
                Ok(None) => return,
                // The next heartbeat, election or report is due.
                Err(_) => {}
            }
        }
    }

    /// Publishes the state if the leader, the silent voters or the progress of other nodes have changed.
    fn publish_leadership(&mut self, now: Moment) {
        let leader = self.parts.replica.role().is_leader().then(|| self.parts.replica.id().0);
        self.attendance.update(&self.parts.catalogue, leader, now);
        let state = Arc::clone(&self.state.borrow());
        if state.leader != self.leader()
            || state.heard != self.fetching.heard
            || state.silent_voters != self.attendance.silent
        {
            self.publish();
        }
    }

    /// Passes a message of another voter to the replica, unless it is malformed.
    fn receive(&mut self, voter: VoterId, message: Bytes) {
        let Ok(message) = VoterMessage::decode(message) else { return };
        let now = self.parts.world.clock.now();
        self.attendance.hear(voter.0, now);
        self.parts.replica.receive(voter, message, now);
    }

    async fn handle(&mut self, call: HistoryCall) {
        let now = self.parts.world.clock.now();
        match call {
            HistoryCall::Notice { from, notice: Notice::Vote { from: voter, to, message } } => {
                if VoterId(to) == self.parts.replica.id() && self.is_identity_of(voter, &from) {
                    self.receive(VoterId(voter), message);
                }
            }
            HistoryCall::Notice { from, notice: Notice::Progress(progress) } => {
                self.hear_of(&from, &progress);
            }
            HistoryCall::Request { request, is_forwarded, answer } => {
                self.respond(request, is_forwarded, answer).await;
            }
            HistoryCall::Ask { from, ask, reply } => self.handle_ask(from, &ask, reply).await,
            HistoryCall::Found { documents, answer } => {
                let response = self.found(documents).await;
                let _ = answer.send(response);
            }
            HistoryCall::Recover { proof, answer } => {
                let response = self.recover(proof).await;
                let _ = answer.send(response);
            }
            HistoryCall::Fetched { from, response } => self.install(&from, response).await,
            HistoryCall::Reported { change, node, report } => self.rollouts.report(change, node, report, now),
            HistoryCall::Identified { node, identity, answer } => self.add_voter(&node, identity, answer),
        }
    }

    /// Executes everything that the replica wants done.
    pub(super) async fn execute(&mut self) {
        loop {
            let output = self.parts.replica.output();
            if output == Output::default() {
                return;
            }
            let mut transaction = Transaction::default();
            saved::save_log(&mut transaction, output.save);
            self.write(transaction).await;
            for (voter, message) in output.send {
                self.send(voter, &message);
            }
            for voter in output.snapshots {
                self.notify(voter, &Notice::Progress(Progress { is_needed: true, ..self.progress() }));
            }
            if !output.committed.is_empty() {
                self.apply(output.committed).await;
            }
        }
    }

    /// Publishes the state to the rest of the node.
    pub(super) fn publish(&self) {
        let DriverParts { catalogue, in_force, keys, .. } = &*self.parts;
        let state = HistoryState {
            catalogue: Arc::clone(catalogue),
            leader: self.leader(),
            progress: self.progress(),
            rejected: in_force.rejected.iter().chain(&self.fetching.rejected).cloned().collect(),
            heard: self.fetching.heard,
            silent_voters: self.attendance.silent.clone(),
            rights: (!in_force.is_empty()).then(|| keys.rights(in_force)),
        };
        self.state.send_replace(Arc::new(state));
    }

    /// Tells all connected nodes how much of the history this one has.
    pub(super) fn announce(&self) {
        if self.parts.catalogue.index() > 0 {
            self.mesh.broadcast(&Notice::Progress(self.progress()));
        }
    }

    /// Returns what other nodes have to know about the history of this one.
    fn progress(&self) -> Progress {
        let catalogue = &self.parts.catalogue;
        let leader = self.leader().filter(|_| self.is_voter()).map(|leader| leader.to_string());
        let (recoveries, index, history) = (catalogue.recoveries(), catalogue.index(), catalogue.history());
        let silent_voters = self.parts.replica.role().is_leader().then(|| self.attendance.silent.clone());
        Progress { recoveries, index, is_needed: false, leader, history, silent_voters }
    }

    fn send(&self, voter: VoterId, message: &VoterMessage) {
        let mut encoded = BytesMut::new();
        message.encode(&mut encoded);
        let from = self.parts.replica.id().0;
        self.notify(voter, &Notice::Vote { from, to: voter.0, message: encoded.freeze() });
    }

    fn notify(&self, voter: VoterId, notice: &Notice) {
        if let Some(node) = self.node_of(voter) {
            self.mesh.notify(&node, notice);
        }
    }

    /// Returns the name of the node with this voter.
    pub(super) fn node_of(&self, voter: VoterId) -> Option<NodeName> {
        let known = self.parts.catalogue.voters().find(|known| known.id == voter.0);
        known.map(|known| known.node.clone())
    }

    /// Returns whether `node` may send messages as `voter`. A node that lags behind does not know all voters
    /// yet, and accepts the messages that let it catch up.
    fn is_identity_of(&self, voter: u64, node: &NodeName) -> bool {
        self.parts
            .catalogue
            .voters()
            .all(|known| (known.id == voter) == (known.node == *node) || !known.is_voter)
    }

    /// Returns the name of the leader, if there is one. Nodes that are no voters know it from these.
    pub(super) fn leader(&self) -> Option<NodeName> {
        let now = self.parts.world.clock.now();
        if self.is_voter() {
            return self.parts.replica.active_leader(now).and_then(|leader| self.node_of(leader));
        }
        let (leader, heard) = self.fetching.leader.as_ref()?;
        (now.since(*heard) <= LEADER_TIMEOUT).then(|| leader.clone())
    }

    /// Returns the time of the wall clock in milliseconds since 1970.
    pub(super) fn wall_ms(&self) -> u64 {
        let wall = self.parts.world.clock.wall().duration_since(std::time::UNIX_EPOCH);
        wall.unwrap_or_default().as_millis() as u64
    }
}

/// How often a node repeats how much of the history it has, for nodes that have missed it.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node that is no voter relies on what a voter has said about the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
