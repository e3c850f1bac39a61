//! The loop of the documents: it applies committed entries, handles calls, and publishes the state of the history.

use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_api::history::HistoryConflict;
use graticule_node_base::Moment;
use graticule_node_consensus::history::{Condition, Progress};
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::Driver;
use super::rollouts::REPORT_INTERVAL;
use super::startup::Knowledge;
use crate::history::{HistoryCall, HistoryState, HistoryStatus, conflicts};

impl Driver {
    /// Runs until the handles are dropped.
    pub(super) async fn run(mut self: Box<Self>, mut calls: mpsc::Receiver<HistoryCall>) {
        let mut reported = self.now();
        self.publish();
        loop {
            self.apply_committed().await;
            let now = self.now();
            self.review(now);
            self.consensus.read(|consensus| self.pending.settle(consensus, now));
            self.continue_voter_change(now);
            if now.since(reported) >= REPORT_INTERVAL {
                reported = now;
                self.conduct_rollouts().await;
            }
            let is_waiting =
                !self.pending.is_empty() || self.voter_change.is_pending() || !self.startup.is_over();
            let call = tokio::select! {
                biased;
                call = calls.recv() => call,
                () = self.consensus.advanced.notified() => continue,
                () = sleep(if is_waiting { POLL_INTERVAL } else { REPORT_INTERVAL }) => continue,
            };
            let Some(call) = call else { return };
            self.handle(call).await;
        }
    }

    async fn handle(&mut self, call: HistoryCall) {
        match call {
            HistoryCall::Progress { from, progress } => self.hear_of(&from, *progress),
            HistoryCall::Request { request, is_forwarded, answer } => {
                self.respond(request, is_forwarded, answer).await;
            }
            HistoryCall::Found { documents, answer } => drop(answer.send(self.found(documents).await)),
            HistoryCall::Recover { proof, answer } => drop(answer.send(self.recover(*proof).await)),
            HistoryCall::Fetched(fetched) => self.install(*fetched).await,
            HistoryCall::Reported { change, node, report } => {
                self.rollouts.report(change, node, report, self.world.clock.now());
            }
            HistoryCall::Identified { node, identity, answer } => self.add_voter(&node, identity, answer),
        }
    }

    /// Draws the conclusions from what other nodes have announced, and publishes them if they are new.
    fn review(&mut self, now: Moment) {
        self.fetching.peers.update(&self.catalogue, now);
        let condition = self.fetching.condition(&self.catalogue);
        let gives_way = self.fetching.peers.forbid_leading();
        if self
            .consensus
            .read(|consensus| consensus.condition != condition || consensus.gives_way != gives_way)
        {
            self.consensus.change(|consensus| {
                consensus.condition = condition;
                consensus.gives_way = gives_way;
                consensus.announce(&self.mesh, now);
            });
        }
        if !self.startup.is_over() {
            self.startup.update(self.knowledge(now), now);
        }
        let progress = self.consensus.read(|consensus| consensus.progress(now));
        let state = Arc::clone(&self.state.borrow());
        if state.status != self.status(&progress, now) || state.progress != progress {
            self.publish();
        }
    }

    fn knowledge(&self, now: Moment) -> Knowledge {
        let peers = &self.fetching.peers;
        // The only voter has nobody to tell it that the rest of its log is committed.
        let has_unapplied = self.consensus.read(|consensus| {
            consensus.replica.voters().voters().eq([consensus.replica.id()])
                && !consensus.replica.commands_after(self.catalogue.index()).is_empty()
                && !consensus.saves.is_failing(now)
        });
        Knowledge {
            has_peers: !peers.is_empty(),
            has_witness: peers.leader(now).is_some(),
            is_behind: has_unapplied || peers.are_ahead_of(&self.catalogue),
            is_copying: self.fetching.is_copying(),
        }
    }

    /// Publishes the state to the rest of the node.
    pub(super) fn publish(&self) {
        let now = self.now();
        let progress = self.consensus.read(|consensus| consensus.progress(now));
        let status = self.status(&progress, now);
        self.log_conflicts(&status.conflicts);
        let known = Arc::clone(&self.state.borrow());
        let is_same = Arc::ptr_eq(&known.catalogue, &self.catalogue);
        // Reading the signers takes long if there are many.
        let rights = known.rights.clone().filter(|_| is_same);
        let rights = rights
            .or_else(|| (!self.in_force.is_empty()).then(|| Arc::new(self.keys.rights(&self.in_force))));
        self.state.send_replace(Arc::new(HistoryState {
            catalogue: Arc::clone(&self.catalogue),
            progress,
            status,
            rejected: self.in_force.rejected.iter().chain(&self.fetching.rejected).cloned().collect(),
            rights,
        }));
    }

    fn log_conflicts(&self, conflicts: &[HistoryConflict]) {
        let known = &self.state.borrow().status.conflicts;
        for HistoryConflict { kind, detail, .. } in
            conflicts.iter().filter(|new| known.iter().all(|old| old.kind != new.kind))
        {
            tracing::error!(kind, detail, "the histories of nodes conflict");
        }
        if conflicts.is_empty() && !known.is_empty() {
            tracing::info!("the histories of the connected nodes no longer conflict");
        }
    }

    /// Returns the state of the fleet's history. `progress` is that of this node.
    fn status(&self, progress: &Progress, now: Moment) -> HistoryStatus {
        let peers = &self.fetching.peers;
        let own = progress.condition.iter().map(|condition| (&self.keys.node, condition));
        let conditions = || own.clone().chain(peers.conditions());
        let nodes_where = |holds: fn(&Condition) -> bool| {
            conditions().filter(|(_, condition)| holds(condition)).map(|(node, _)| node.to_string()).collect()
        };
        let voters = self.catalogue.voters().filter(|voter| voter.is_voter);
        let voters: Vec<_> = voters.map(|voter| voter.node.clone()).collect();
        let silent = progress.silent_voters.as_deref().unwrap_or(peers.silent_voters());
        let leader = self.leader(now);

        let found: Vec<_> = peers.conflicts().collect();
        let reported =
            peers.conditions().filter_map(|(node, condition)| Some((node, condition.conflict.as_ref()?)));
        let mut conflicts =
            conflicts::describe(found.iter().map(|report| (&self.keys.node, report)).chain(reported));
        conflicts.extend(conflicts::voters_behind(&voters, conditions()).filter(|_| leader.is_none()));
        HistoryStatus {
            silent_voters: voters
                .iter()
                .map(ToString::to_string)
                .filter(|voter| silent.contains(voter))
                .collect(),
            leader,
            conflicts,
            failing_disks: nodes_where(|condition| condition.is_disk_failing),
            discarded_on: nodes_where(|condition| condition.discarded > 0),
            differing_nodes: peers.differing(&self.catalogue).map(ToString::to_string).collect(),
            has_started: self.startup.is_over(),
            is_behind: peers.are_ahead_of(&self.catalogue),
        }
    }

    /// Returns the name of the leader, if there is one. Nodes that are no voters know it from these.
    pub(super) fn leader(&self, now: Moment) -> Option<NodeName> {
        self.consensus.read(|consensus| {
            if consensus.is_voter() { consensus.leader(now) } else { self.fetching.peers.leader(now) }
        })
    }

    /// Returns the time of the wall clock in milliseconds since 1970.
    pub(super) fn wall_ms(&self) -> u64 {
        let wall = self.world.clock.wall().duration_since(std::time::UNIX_EPOCH);
        wall.unwrap_or_default().as_millis() as u64
    }
}

/// How often the loop looks at the replica while somebody waits for it.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
