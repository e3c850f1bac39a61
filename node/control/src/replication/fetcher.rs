//! Copies records of the history from other nodes, and verifies them.

use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_consensus::history::{
    Adoption, Catalogue, ChangeRecord, Conflict, PageError, Pages, Progress, Reconciled, RejectedDocument,
};
use graticule_node_consensus::raft::{Replica, SavedLog, SnapshotMeta, VoterId};
use graticule_node_consensus::replication::{CatchUp, Transfer};
use graticule_node_runtime::task;

use super::context::Context;
use super::documents::{Documents, Updated};
use crate::history::{Fetched, HistoryCall, saved};

/// Executes what [`CatchUp`] decides.
pub(super) struct Fetcher {
    context: Rc<Context>,
    catch_up: CatchUp,
}

/// What a response of another node amounts to.
pub(super) struct Verified {
    /// Replaces this node's catalogue if the other one was adopted.
    pub(super) catalogue: Catalogue,
    pub(super) reconciled: Reconciled,
    pub(super) snapshot: Option<SnapshotMeta>,
}

impl Fetcher {
    pub(super) fn new(context: Rc<Context>, catch_up: CatchUp) -> Self {
        Self { context, catch_up }
    }

    pub(super) fn catch_up(&self) -> &CatchUp {
        &self.catch_up
    }

    /// Draws the conclusions from what other nodes have announced.
    pub(super) fn review(&mut self, catalogue: &Catalogue, now: Moment) {
        let consensus = &self.context.consensus;
        consensus.update_verdict(self.catch_up.review(catalogue, now), now);
        let has_started_behind = consensus.read(|consensus| self.catch_up.update_startup(consensus, now));
        if has_started_behind {
            tracing::warn!("serving although other nodes have newer documents, which cannot be copied");
        }
    }

    /// Begins to copy what this node lacks, if `from` has more.
    pub(super) fn handle_progress(&mut self, from: &NodeName, progress: Progress) {
        let now = self.context.now();
        let transfer = self
            .context
            .consensus
            .read(|consensus| self.catch_up.handle_progress(from, progress, consensus, now));
        if let Some(transfer) = transfer {
            self.spawn(transfer);
        }
    }

    fn spawn(&self, transfer: Transfer) {
        let mesh = Rc::clone(&self.context.mesh);
        let calls = self.context.calls.clone();
        task::spawn_detached("history transfer", async move {
            let response = mesh.copy_history(&transfer.from, transfer.since).await;
            if let Some(calls) = calls.upgrade() {
                let _ = calls.send(HistoryCall::Fetched(Box::new(Fetched { transfer, response }))).await;
            }
        });
    }

    /// Ends a transfer, and adds its records to a copy of the catalogue after checking their signatures.
    pub(super) async fn verify(
        &mut self,
        transfer: &Transfer,
        response: Result<Vec<Bytes>, BodyError>,
        documents: &Documents,
    ) -> Option<Verified> {
        self.catch_up.end_transfer(transfer);
        let from = &transfer.from;
        let since = transfer.since;
        let response = response
            .inspect_err(|error| tracing::debug!(%from, error = error.to_string(), "cannot copy the history"))
            .ok()?;
        let catalogue = Arc::clone(documents.catalogue());
        let keys = Arc::clone(&self.context.keys);
        let in_force = Arc::clone(documents.in_force());
        let is_leader = self.context.is_leader();
        let verifying = self.context.background.run(move || -> Result<Option<Verified>, BodyError> {
            let (update, snapshot) = match Pages::decode(response) {
                Err(PageError::Interrupted) => return Ok(None),
                decoded => decoded?,
            };
            let snapshot = snapshot.map(|snapshot| saved::decode_snapshot(&snapshot)).transpose()?;
            let (catalogue, reconciled) =
                catalogue.with_records(update, since, keys.root_signers(), &in_force, is_leader)?;
            Ok(Some(Verified { catalogue, reconciled, snapshot }))
        });
        match verifying.await.ok()? {
            Ok(Some(verified)) => return Some(verified),
            Ok(None) => tracing::debug!(%from, "a transfer of the history was interrupted"),
            Err(problem) if since > 0 => {
                tracing::debug!(%from, problem = problem.to_string(), "cannot continue the history with the records of another node");
                if let Some(comparison) = self.catch_up.compare_instead(transfer) {
                    self.spawn(comparison);
                }
            }
            Err(problem) => {
                self.context.count_rejected(1);
                tracing::error!(%from, problem = problem.to_string(), "refused records of the history from another node");
            }
        }
        None
    }

    /// Prepares to continue with the catalogue of `from`. Returns a new replica too, if the log does not lead to it.
    pub(super) async fn adopt(
        &mut self,
        from: &NodeName,
        catalogue: Catalogue,
        adoption: Adoption,
        documents: &Documents,
    ) -> (Updated, Option<Replica>) {
        for RejectedDocument { path, version, problem } in &adoption.rejected {
            tracing::error!(%from, %path, version, problem = problem.to_string(), "rejected a document of another node");
        }
        self.context.count_rejected(adoption.rejected.len());
        log_discarded(&adoption.discarded);
        let is_other_branch = adoption.is_other_branch;
        self.catch_up.handle_adoption(adoption, &catalogue);
        if is_other_branch {
            tracing::warn!(%from, "this node's history was continued without it; following the other node");
        }
        let ((), updated) = documents.prepare(Arc::new(catalogue), |_| ()).await;
        // A voter that has forgotten entries must not vote again under the same number.
        let replica = if is_other_branch {
            self.context.new_replica(VoterId(self.context.random()), &SavedLog::default())
        } else {
            None
        };
        (updated, replica)
    }

    /// Records the result of a transfer, after which this node has `catalogue`.
    pub(super) fn finish(
        &mut self,
        transfer: &Transfer,
        conflict: Option<Conflict>,
        snapshot: Option<SnapshotMeta>,
        catalogue: &Catalogue,
    ) {
        let is_same = self.catch_up.handle_result(transfer, conflict, catalogue, self.context.now());
        // Voters and those that are to become voters continue with the entries after these records.
        if let Some(snapshot) = snapshot.filter(|at| is_same && at.position.index <= catalogue.index()) {
            self.context.consensus.change(|consensus| consensus.install_snapshot(snapshot));
        }
    }
}

/// Logs the changes that a recovery has discarded, so that their authors can publish them again.
pub(super) fn log_discarded(changes: &[ChangeRecord]) {
    for ChangeRecord { index, accepted_ms, note, documents, summary, .. } in changes {
        let documents: Vec<_> =
            documents.iter().take(DOCUMENTS_LOGGED).map(|document| &document.path).collect();
        let summary = summary.as_deref().unwrap_or_default();
        tracing::error!(
            index,
            accepted_ms,
            ?note,
            ?documents,
            ?summary,
            "discarded a change that the recovered history lacks"
        );
    }
}

const DOCUMENTS_LOGGED: usize = 20;
