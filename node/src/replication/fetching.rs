//! Copies missing records of the history from other nodes.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip_core::NodeName;
use graticule_node_core::Moment;
use graticule_node_core::history::{Catalogue, Progress, RejectedDocument, Response};

use super::Driver;
use crate::history::store::Transaction;
use crate::history::{HistoryCall, saved};
use crate::task;

/// The transfers of missing records.
#[derive(Debug, Default)]
pub(super) struct Fetching {
    /// The nodes that records are being copied from.
    sources: Vec<NodeName>,
    /// The number of recoveries and the highest index that another node has announced.
    pub(super) heard: (u64, u64),
    /// The leader that a voter has named last, and when.
    pub(super) leader: Option<(NodeName, Moment)>,
    /// The documents of the last update that were not accepted.
    pub(super) rejected: Vec<RejectedDocument>,
    /// The nodes that have another history.
    strangers: BTreeSet<NodeName>,
    /// Since when this node lags behind although it is a voter.
    lagging: Option<Moment>,
    /// Whether documents that were rejected before the start have been copied again.
    has_retried: bool,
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
}

impl Driver {
    /// Begins to copy what this node lacks, if `from` has more. Voters get entries from the leader, and copy
    /// records only if the leader says that they need to, or if other voters have replaced them.
    pub(super) fn hear_of(&mut self, from: &NodeName, progress: &Progress) {
        if self.is_stranger(from, progress) {
            return;
        }
        let Progress { recoveries, index, is_needed, .. } = *progress;
        let own = self.parts.catalogue.index();
        let since = match recoveries.cmp(&self.parts.catalogue.recoveries()) {
            Ordering::Less => return tracing::debug!(%from, "a node has voters that were replaced"),
            Ordering::Equal => self.parts.catalogue.complete_until(),
            Ordering::Greater => 0,
        };
        self.note_voters(progress);
        self.fetching.heard = self.fetching.heard.max((recoveries, index));
        let is_retry = since < own && !std::mem::replace(&mut self.fetching.has_retried, true);
        let is_behind = match is_needed {
            _ if recoveries > self.parts.catalogue.recoveries() => true,
            true => index >= own,
            false if self.is_voter() => self.is_left_behind(index > own),
            false => index > own || is_retry && index == own,
        };
        if is_behind && self.fetching.begin(from, index.saturating_sub(since)) {
            self.copy_from(from, since);
        }
    }

    /// Returns whether a node has another history, which is logged once.
    fn is_stranger(&mut self, from: &NodeName, progress: &Progress) -> bool {
        let is_stranger =
            self.parts.catalogue.index() > 0 && progress.history != self.parts.catalogue.history();
        if is_stranger && self.fetching.strangers.insert(from.clone()) {
            tracing::error!(%from, "a node has another history of documents: stop one of the two fleets of voters, and \
                 delete `history.redb` on its nodes");
        }
        is_stranger
    }

    /// Remembers the leader and the silent voters that another node has named.
    fn note_voters(&mut self, progress: &Progress) {
        if let Some(leader) = progress.leader.as_ref().and_then(|leader| leader.parse().ok()) {
            self.fetching.leader = Some((leader, self.parts.world.clock.now()));
        }
        if let Some(silent) = &progress.silent_voters {
            let voters = self.parts.catalogue.voters().filter(|voter| voter.is_voter);
            let names = voters.map(|voter| voter.node.to_string());
            self.attendance.silent = names.filter(|voter| silent.contains(voter)).collect();
        }
    }

    fn copy_from(&self, from: &NodeName, since: u64) {
        let (mesh, calls, from) = (self.mesh.clone(), self.calls.clone(), from.clone());
        task::spawn_detached("history transfer", async move {
            let response = mesh.copy_history(&from, since).await;
            if let Some(calls) = calls.upgrade() {
                let _ = calls.send(HistoryCall::Fetched { from, response }).await;
            }
        });
    }

    /// Returns whether the leader does not send what this voter lacks. That happens if its data is older than
    /// what it has confirmed, because it was restored from a backup.
    fn is_left_behind(&mut self, is_behind: bool) -> bool {
        let now = self.parts.world.clock.now();
        let since = self.fetching.lagging.filter(|_| is_behind).unwrap_or(now);
        self.fetching.lagging = is_behind.then_some(since);
        now.since(since) >= LAG_MAX
    }

    pub(super) fn is_voter(&self) -> bool {
        let id = self.parts.replica.id();
        self.parts.replica.voters().voters().any(|voter| voter == id)
    }

    /// Adds copied records to the catalogue after checking their signatures.
    pub(super) async fn install(&mut self, from: &NodeName, response: Result<Bytes, String>) {
        self.fetching.sources.retain(|source| source != from);
        let response = match response {
            Ok(response) => response,
            Err(error) => return tracing::debug!(%from, error, "cannot copy the history"),
        };
        let (keys, in_force) = (Arc::clone(&self.parts.keys), Arc::clone(&self.parts.in_force));
        let mut catalogue = Catalogue::clone(&self.parts.catalogue);
        let installing = self.parts.background.run(move || {
            let Response::Update { update, snapshot } = Response::decode(&response)? else {
                return Err("unexpected response".to_owned());
            };
            let snapshot = snapshot.map(|snapshot| saved::decode_snapshot(&snapshot)).transpose()?;
            // Another transfer may have been faster.
            let is_new = update.is_newer_than(&catalogue);
            let installing = is_new
                .then(|| catalogue.install(update, (&keys.mesh, &keys.root), in_force.fleet().as_ref()));
            Ok((installing.transpose()?.map(|rejected| (catalogue, rejected)), snapshot))
        });
        let (installed, snapshot) = match installing.await {
            Some(Ok(installed)) => installed,
            Some(Err(problem)) => {
                self.count_rejected(1);
                return tracing::error!(%from, problem, "refused records of the history from another node");
            }
            None => return,
        };
        if let Some((catalogue, rejected)) = installed {
            self.report_rejected(from, rejected);
            self.replace_catalogue(catalogue).await;
        }
        // Voters and those that are to become voters continue with the entries after these records.
        if let Some(snapshot) = snapshot.filter(|at| at.position.index <= self.parts.catalogue.index()) {
            self.parts.replica.install_snapshot(snapshot);
        }
    }

    fn report_rejected(&mut self, from: &NodeName, rejected: Vec<RejectedDocument>) {
        for RejectedDocument { path, version, problem } in &rejected {
            tracing::error!(%from, %path, version, problem, "rejected a document of another node");
        }
        self.count_rejected(rejected.len());
        self.fetching.rejected = rejected;
    }

    async fn replace_catalogue(&mut self, catalogue: Catalogue) {
        let is_recovered = catalogue.recoveries() > self.parts.catalogue.recoveries();
        self.parts.catalogue = Arc::new(catalogue);
        if is_recovered {
            self.leave_replaced_voters().await;
        }
        self.update_catalogue(Transaction::default(), |_| ()).await;
    }
}

/// How long a voter waits for entries that others have applied.
const LAG_MAX: Duration = Duration::from_secs(10);
/// The maximum number of transfers at a time.
const TRANSFERS_MAX: usize = 3;
/// The number of missing entries up to which several nodes are asked.
const FEW_ENTRIES: u64 = 16;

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
