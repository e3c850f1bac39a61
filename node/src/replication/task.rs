//! The loop of the task: it executes what the replica decides, applies committed entries, and puts
//! documents into force.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use graticule_gossip_core::NodeName;
use graticule_node_core::history::replica::{Output, VoterId, VoterMessage};
use graticule_node_core::history::{Catalogue, Entry, Notice, Progress, Rejection};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::rollouts::REPORT_INTERVAL;
use super::{Driver, DriverParts};
use crate::history::store::{Store, Transaction};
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
            let leader = self.parts.replica.role().is_leader().then(|| self.parts.replica.id().0);
            self.attendance.update(&self.parts.catalogue, leader, now);
            let is_new = |state: &HistoryState| {
                state.leader != self.leader()
                    || state.heard != self.fetching.heard
                    || state.silent_voters != self.attendance.silent
            };
            if { is_new }(&self.state.borrow()) {
                self.publish();
            }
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

    async fn handle(&mut self, call: HistoryCall) {
        let now = self.parts.world.clock.now();
        match call {
            HistoryCall::Notice { from, notice: Notice::Vote { from: voter, to, message } } => {
                let is_recipient = VoterId(to) == self.parts.replica.id();
                if let Ok(message) = VoterMessage::decode(message)
                    && is_recipient
                    && self.is_identity_of(voter, &from)
                {
                    self.attendance.hear(voter, now);
                    self.parts.replica.receive(VoterId(voter), message, now);
                }
            }
            HistoryCall::Notice { from, notice: Notice::Progress(progress) } => self.hear_of(&from, progress),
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

    async fn apply(&mut self, committed: Vec<(u64, Bytes)>) {
        let before = self.parts.catalogue.index();
        let apply_all = move |catalogue: &mut Catalogue| -> Vec<_> {
            let new = committed.into_iter().filter(|(index, _)| *index > before);
            new.map(|(index, payload)| (index, apply_entry(catalogue, index, &payload))).collect()
        };
        for (index, result) in self.update_catalogue(Transaction::default(), apply_all).await {
            self.pending.applied(index, result, &self.parts.replica);
        }
        self.pending.send();
        let applied = self.parts.catalogue.index();
        self.parts.replica.compact(applied.saturating_sub(ENTRIES_KEPT), BYTES_KEPT);
    }

    /// Changes the catalogue, saves it together with `transaction`, and puts its documents into force. The time
    /// for this grows with the number of documents, so it is spent on the background thread.
    pub(super) async fn update_catalogue<T: Send + 'static>(
        &mut self,
        mut transaction: Transaction,
        change: impl FnOnce(&mut Catalogue) -> T + Send + 'static,
    ) -> T {
        let before = Arc::clone(&self.parts.catalogue);
        let changing = self.parts.background.run(move || {
            let mut catalogue = Catalogue::clone(&before);
            let result = change(&mut catalogue);
            saved::save_catalogue(&mut transaction, &mut catalogue);
            (result, catalogue, transaction)
        });
        let Some((result, catalogue, transaction)) = changing.await else {
            // A node must not continue after an entry that it has not applied.
            tracing::error!("cannot update the history: the computation panicked; restart this node");
            return std::future::pending().await;
        };
        self.parts.catalogue = Arc::new(catalogue);
        self.write(transaction).await;
        self.activate().await;
        result
    }

    /// Puts the documents of the catalogue into force, and tells other nodes about them.
    async fn activate(&mut self) {
        let (keys, catalogue) = (Arc::clone(&self.parts.keys), Arc::clone(&self.parts.catalogue));
        let (previous, disk) = (Arc::clone(&self.parts.in_force), Arc::clone(&self.parts.disk));
        let selecting = self.parts.background.run(move || {
            let in_force = keys.in_force(&catalogue, &previous);
            disk.present(&in_force);
            in_force
        });
        if let Some(in_force) = selecting.await {
            for rejected in &in_force.rejected {
                let (path, version, reason) = (&rejected.path, rejected.version, &rejected.problem);
                tracing::error!(%path, version, reason, "rejected a document because of its signature");
            }
            let known = &self.parts.in_force.rejected;
            self.count_rejected(in_force.rejected.iter().filter(|new| !known.contains(new)).count());
            self.parts.in_force = Arc::new(in_force);
            // If the queue is full, the documents are about to be read in any case.
            let _ = self.reload.try_send(oneshot::channel().0);
        }
        self.publish();
        self.announce();
    }

    /// Counts documents that were rejected because of their signatures.
    pub(super) fn count_rejected(&self, documents: usize) {
        self.mesh.shared().documents_rejected.fetch_add(documents as u64, Ordering::Relaxed);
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
    fn announce(&self) {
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

    /// Writes a transaction. While the disk fails, nothing else happens: a voter must not send what it may
    /// forget.
    pub(super) async fn write(&mut self, transaction: Transaction) {
        if transaction.is_empty() {
            return;
        }
        let (transaction, mut is_logged) = (Arc::new(transaction), false);
        loop {
            let (store, transaction) = (self.parts.store.take(), Arc::clone(&transaction));
            let (disk, path) = (Arc::clone(&self.parts.world.disk), self.parts.path.clone());
            let writing = self.parts.background.run(move || {
                // After an error, the store has to be opened again.
                let store = store.map_or_else(|| Store::open(&*disk, &path).map(|(store, _)| store), Ok);
                store.and_then(|mut store| store.write(Transaction::clone(&transaction)).map(|()| store))
            });
            match writing.await {
                Some(Err(error)) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        tracing::error!(%error, "cannot save the history; trying again");
                    }
                    tokio::time::sleep(WRITE_PAUSE).await;
                }
                Some(Ok(store)) => {
                    self.parts.store = Some(store);
                    return;
                }
                None => return,
            }
        }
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

fn apply_entry(catalogue: &mut Catalogue, index: u64, payload: &[u8]) -> Result<(), Rejection> {
    match Entry::decode(payload) {
        Ok(entry) => catalogue.apply(index, &entry),
        Err(error) => {
            tracing::error!(index, error, "cannot read an entry of the history; upgrade this node");
            catalogue.skip_to(index);
            Ok(())
        }
    }
}

/// How often a node repeats how much of the history it has, for nodes that have missed it.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// How long a node that is no voter relies on what a voter has said about the leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed write.
const WRITE_PAUSE: Duration = Duration::from_secs(1);
/// The number of applied entries that the log keeps, for voters that lag behind.
const ENTRIES_KEPT: u64 = 1_000;
/// The maximum size of these entries, in bytes.
const BYTES_KEPT: usize = 8 * 1024 * 1024;
