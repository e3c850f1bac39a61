//! Copies missing records of the history from other nodes, and all records if their history may be another one.

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_base::Moment;
use graticule_node_consensus::history::replica::{SavedLog, SnapshotMeta, VoterId};
use graticule_node_consensus::history::{
    Adoption, Catalogue, ChangeId, ChangeRecord, Condition, DocumentsInForce, Offer, PeerHistories, Progress,
    Reconciled, RejectedDocument, Relation, Response,
};
use graticule_node_runtime::task;

use super::Driver;
use crate::history::{Fetched, HistoryCall, TrustedKeys, saved};

/// The transfers of missing records.
#[derive(Debug, Default)]
pub(super) struct Fetching {
    pub(super) peers: PeerHistories,
    /// The nodes that records are being copied from.
    sources: Vec<NodeName>,
    /// The documents of the last update that were not accepted.
    pub(super) rejected: Vec<RejectedDocument>,
    /// The number of changes that a recovery has discarded here, and the last change at that time.
    discarded: (u32, ChangeId),
    /// Since when this node lags behind although it is a voter.
    lagging: Option<Moment>,
    /// Whether documents that were rejected before the start have been copied again.
    has_retried: bool,
}

/// What a response of another node amounts to.
struct Installed {
    /// Replaces this node's catalogue if the other one was adopted.
    catalogue: Catalogue,
    reconciled: Reconciled,
    snapshot: Option<SnapshotMeta>,
}

impl Fetching {
    /// Begins a transfer from a node that has this many more entries, unless there are enough. A few records
    /// are copied from several nodes at once, because lost packets can delay each transfer.
    fn begin(&mut self, source: &NodeName, entries: u64) -> bool {
        let transfers_max = if entries <= FEW_ENTRIES { TRANSFERS_MAX } else { 1 };
        let begins = self.sources.len() < transfers_max && !self.sources.contains(source);
        if begins {
            self.sources.push(source.clone());
        }
        begins
    }

    pub(super) fn is_copying(&self) -> bool {
        !self.sources.is_empty()
    }

    /// Returns what comparisons with other nodes have shown to be wrong.
    pub(super) fn condition(&self, catalogue: &Catalogue) -> Condition {
        let (count, head) = self.discarded;
        let discarded = if catalogue.lineage().head == head { count } else { 0 };
        Condition { conflict: self.peers.conflicts().next(), discarded, ..Condition::default() }
    }
}

impl Driver {
    /// Begins to copy what this node lacks, if `from` has more.
    pub(super) fn hear_of(&mut self, from: &NodeName, progress: Progress) {
        let now = self.now();
        let since = match self.fetching.peers.hear(from, progress.clone(), &self.catalogue, now) {
            Offer::Comparison => 0,
            Offer::Continuation if self.needs_records(from, &progress, now) => {
                self.catalogue.complete_until()
            }
            Offer::Continuation | Offer::Nothing => return,
        };
        self.copy_from(from, progress, since);
    }

    /// Returns whether to copy records from a node with the same history. Voters get entries from the leader, and
    /// copy records only if that does not work.
    fn needs_records(&mut self, from: &NodeName, progress: &Progress, now: Moment) -> bool {
        let own = self.catalogue.index();
        let is_behind = self.fetching.peers.are_ahead_of(&self.catalogue);
        let lagging = self.fetching.lagging.filter(|_| is_behind).unwrap_or(now);
        self.fetching.lagging = is_behind.then_some(lagging);
        if progress.index < own {
            return false;
        }
        let is_retry =
            self.catalogue.complete_until() < own && !std::mem::replace(&mut self.fetching.has_retried, true);
        self.consensus.read(|consensus| {
            if !consensus.is_voter() {
                return progress.is_needed || is_retry || progress.index > own;
            }
            // The leader sends nothing that a voter has confirmed once, even if it was restored from a backup since.
            let needs_snapshot =
                consensus.replica.last().index < own && consensus.leader(now).as_ref() == Some(from);
            let can_wait = self.startup.is_over()
                && !consensus.replica.role().is_leader()
                && now.since(lagging) < LAG_MAX;
            let is_ahead = progress.index > own.max(consensus.replica.committed().index);
            progress.is_needed || is_retry || needs_snapshot || is_ahead && !can_wait
        })
    }

    /// Begins to copy the records after the entry at `since` from a node that has announced `progress`.
    fn copy_from(&mut self, from: &NodeName, progress: Progress, since: u64) {
        let entries = if since == 0 { u64::MAX } else { progress.index.saturating_sub(since) };
        if !self.fetching.begin(from, entries) {
            return;
        }
        let mesh = self.mesh.clone();
        let calls = self.calls.clone();
        let from = from.clone();
        task::spawn_detached("history transfer", async move {
            let response = mesh.copy_history(&from, since).await;
            if let Some(calls) = calls.upgrade() {
                let _ = calls
                    .send(HistoryCall::Fetched(Box::new(Fetched { from, progress, since, response })))
                    .await;
            }
        });
    }

    /// Adds copied records to the catalogue after checking their signatures.
    pub(super) async fn install(&mut self, fetched: Fetched) {
        let Fetched { from, progress, since, response } = fetched;
        self.fetching.sources.retain(|source| *source != from);
        let response = match response {
            Ok(response) => response,
            Err(error) => return tracing::debug!(%from, error, "cannot copy the history"),
        };
        let catalogue = Arc::clone(&self.catalogue);
        let keys = Arc::clone(&self.keys);
        let in_force = Arc::clone(&self.in_force);
        let is_leader = self.is_leader();
        let installing = self.background.run(move || {
            let mut installed = install(&catalogue, &response, since, &keys, &in_force)?;
            // Entries are not signed, so they alone must not make a leader doubt its log.
            let is_same_epoch =
                installed.catalogue.epoch().compare(&catalogue.epoch()).is_some_and(Ordering::is_eq);
            let is_adopted = matches!(installed.reconciled, Reconciled::Adopted(_));
            if is_adopted
                && is_leader
                && is_same_epoch
                && !installed.catalogue.has_versions_beyond(&catalogue)
            {
                installed.reconciled = Reconciled::Unchanged;
            }
            Ok::<_, String>(installed)
        });
        match installing.await {
            Some(Ok(installed)) => self.follow(&from, &progress, since, installed).await,
            Some(Err(problem)) if since > 0 => {
                tracing::debug!(%from, problem, "cannot continue the history with the records of another node");
                if !self.fetching.peers.is_compared(&progress) {
                    self.copy_from(&from, progress, 0);
                }
            }
            Some(Err(problem)) => {
                self.count_rejected(1);
                tracing::error!(%from, problem, "refused records of the history from another node");
            }
            None => {}
        }
    }

    async fn follow(&mut self, from: &NodeName, progress: &Progress, since: u64, installed: Installed) {
        let Installed { catalogue, reconciled, snapshot } = installed;
        let mut conflict = None;
        match reconciled {
            Reconciled::Adopted(adoption) => self.adopt(from, catalogue, adoption).await,
            Reconciled::Conflict(found) => conflict = Some(found),
            Reconciled::Unchanged => {}
        }
        let now = self.now();
        if since == 0 {
            self.fetching.peers.update(&self.catalogue, now);
            self.fetching.peers.compared(progress, conflict, now);
        }
        // Voters and those that are to become voters continue with the entries after these records.
        let is_same = conflict.is_none() && self.catalogue.relation(progress) == Relation::Same;
        if let Some(snapshot) = snapshot.filter(|at| is_same && at.position.index <= self.catalogue.index()) {
            self.consensus.change(|consensus| consensus.replica.install_snapshot(snapshot));
        }
    }

    async fn adopt(&mut self, from: &NodeName, catalogue: Catalogue, adoption: Adoption) {
        let Adoption { rejected, discarded, is_other_branch } = adoption;
        for RejectedDocument { path, version, problem } in &rejected {
            tracing::error!(%from, %path, version, problem, "rejected a document of another node");
        }
        self.count_rejected(rejected.len());
        self.fetching.rejected = rejected;
        log_discarded(&discarded);
        if !discarded.is_empty() {
            self.fetching.discarded = (discarded.len() as u32, catalogue.lineage().head);
        }
        if is_other_branch {
            tracing::warn!(%from, "this node's history was continued without it; following the other node");
        }
        let ((), updated) = self.prepare(Arc::new(catalogue), |_| ()).await;
        // A voter that has forgotten entries must not vote again under the same number.
        let replica =
            is_other_branch.then(|| self.new_replica(VoterId(self.random()), &SavedLog::default())).flatten();
        self.activate(updated, replica).await;
    }
}

/// Applies a response with the records after the entry at `since` to a copy of `catalogue`.
fn install(
    catalogue: &Catalogue,
    response: &[u8],
    since: u64,
    keys: &TrustedKeys,
    in_force: &DocumentsInForce,
) -> Result<Installed, String> {
    let Response::Update { update, snapshot } = Response::decode(response)? else {
        return Err("unexpected response".to_owned());
    };
    let snapshot = snapshot.map(|snapshot| saved::decode_snapshot(&snapshot)).transpose()?;
    let mut catalogue = catalogue.clone();
    let reconciled = if since == 0 {
        catalogue.reconcile(update, keys.root_signers())?
    } else if update.is_newer_than(&catalogue) {
        let rejected = catalogue.install(update, (&keys.mesh, &keys.root), in_force.fleet().as_ref())?;
        if rejected.iter().any(RejectedDocument::is_contradiction) {
            return Err("its documents contradict those of this node".to_owned());
        }
        Reconciled::Adopted(Adoption { rejected, ..Adoption::default() })
    } else {
        // Another transfer was faster.
        Reconciled::Unchanged
    };
    Ok(Installed { catalogue, reconciled, snapshot })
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

/// How long a voter waits for entries that others have applied.
const LAG_MAX: Duration = Duration::from_secs(2);
/// The maximum number of transfers at a time.
const TRANSFERS_MAX: usize = 3;
/// The number of missing entries up to which several nodes are asked.
const FEW_ENTRIES: u64 = 16;
const DOCUMENTS_LOGGED: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_records_are_copied_from_several_nodes_and_many_from_one() {
        let begun = |entries| {
            let mut fetching = Fetching::default();
            let sources = ["a", "a", "b", "c", "d"].map(|name| name.parse().unwrap());
            sources.map(|source| fetching.begin(&source, entries))
        };
        assert_eq!(begun(1), [true, false, true, true, false]);
        assert_eq!(begun(1_000), [true, false, false, false, false]);
    }
}
