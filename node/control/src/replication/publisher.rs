//! Publishes the state of the history to the rest of the node.

use std::rc::Rc;
use std::sync::Arc;

use graticule_node_api::history::HistoryConflict;
use graticule_node_atomics::Moment;
use graticule_node_consensus::history::{Catalogue, Condition, Progress};
use graticule_node_consensus::replication::CatchUp;
use tokio::sync::watch;

use super::context::Context;
use super::documents::Documents;
use crate::history::{HistoryState, HistoryStatus, conflicts};

pub(super) struct Publisher {
    context: Rc<Context>,
    state: watch::Sender<Arc<HistoryState>>,
}

impl Publisher {
    pub(super) fn new(context: Rc<Context>, state: watch::Sender<Arc<HistoryState>>) -> Self {
        Self { context, state }
    }

    /// Returns the state that was published last.
    pub(super) fn state(&self) -> Arc<HistoryState> {
        Arc::clone(&self.state.borrow())
    }

    /// Publishes the state if the status or this node's progress has changed.
    pub(super) fn publish_if_changed(&self, documents: &Documents, catch_up: &CatchUp, now: Moment) {
        let progress = self.context.consensus.read(|consensus| consensus.progress(now));
        let state = self.state();
        if state.status != self.status(&progress, documents.catalogue(), catch_up, now)
            || state.progress != progress
        {
            self.publish(documents, catch_up);
        }
    }

    pub(super) fn publish(&self, documents: &Documents, catch_up: &CatchUp) {
        let catalogue = documents.catalogue();
        let in_force = documents.in_force();
        let now = self.context.now();
        let progress = self.context.consensus.read(|consensus| consensus.progress(now));
        let status = self.status(&progress, catalogue, catch_up, now);
        self.log_conflicts(&status.conflicts);
        let previous = self.state();
        let is_same = Arc::ptr_eq(&previous.catalogue, catalogue);
        // Reading the signers takes long if there are many.
        let rights = previous.rights.clone().filter(|_| is_same);
        let rights =
            rights.or_else(|| (!in_force.is_empty()).then(|| Arc::new(self.context.keys.rights(in_force))));
        self.state.send_replace(Arc::new(HistoryState {
            catalogue: Arc::clone(catalogue),
            progress,
            status,
            rejected: in_force.rejected.iter().chain(catch_up.rejected()).cloned().collect(),
            has_stepped_back: in_force.has_stepped_back,
            rights,
            presentation: documents.presentation(),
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
    fn status(
        &self,
        progress: &Progress,
        catalogue: &Catalogue,
        catch_up: &CatchUp,
        now: Moment,
    ) -> HistoryStatus {
        let peers = catch_up.peers();
        let own = progress.condition.iter().map(|condition| (&self.context.keys.node, condition));
        let conditions = || own.clone().chain(peers.conditions());
        let nodes_where = |holds: fn(&Condition) -> bool| {
            conditions().filter(|(_, condition)| holds(condition)).map(|(node, _)| node.to_string()).collect()
        };
        let voters = catalogue.voters().filter(|voter| voter.is_voter);
        let voters: Vec<_> = voters.map(|voter| voter.node.clone()).collect();
        let silent = progress.silent_voters.as_deref().unwrap_or(peers.silent_voters());
        let leader = self.context.leader(catch_up, now);
        let unreachable_leader =
            peers.leader_of_others(now).filter(|other| leader.is_none() && *other != self.context.keys.node);
        let has_leader = leader.is_some() || unreachable_leader.is_some();

        let found: Vec<_> = peers.conflicts().collect();
        let reported =
            peers.conditions().filter_map(|(node, condition)| Some((node, condition.conflict.as_ref()?)));
        let mut conflicts =
            conflicts::describe(found.iter().map(|report| (&self.context.keys.node, report)).chain(reported));
        conflicts.extend(conflicts::voters_behind(&voters, conditions()).filter(|_| !has_leader));
        HistoryStatus {
            silent_voters: voters
                .iter()
                .map(ToString::to_string)
                .filter(|voter| silent.contains(voter))
                .collect(),
            leader,
            unreachable_leader,
            conflicts,
            failing_disks: nodes_where(|condition| condition.is_disk_failing),
            discarded_on: nodes_where(|condition| condition.discarded > 0),
            differing_nodes: peers.differing(catalogue).map(ToString::to_string).collect(),
            has_started: catch_up.has_started(),
            is_behind: peers.are_ahead_of(catalogue),
        }
    }
}
