//! Decides which records this node copies from whom and when, and what follows from them. It copies the missing
//! records, or all of them if the other node's history may be another one.

use std::cmp::Ordering;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use super::consensus::{Consensus, Verdict};
use super::startup::{Knowledge, Startup};
use crate::history::{
    Adoption, Catalogue, CatalogueUpdate, ChangeId, Condition, Conflict, DocumentsInForce, Offer,
    PeerHistories, Progress, Reconciled, RejectedDocument, Relation, RootSigners, UpdateError,
};

/// What this node knows about the histories of others, and its transfers of their records.
#[derive(Debug)]
pub struct CatchUp {
    peers: PeerHistories,
    startup: Startup,
    /// The nodes that records are being copied from.
    sources: Vec<NodeName>,
    /// The documents of the last update that were not accepted.
    rejected: Vec<RejectedDocument>,
    /// The number of changes that a recovery has discarded here.
    discarded: u32,
    /// The last change at that time.
    discarded_at: ChangeId,
    /// Since when this node lags behind although it is a voter.
    lagging_since: Option<Moment>,
    /// Whether documents that were rejected before the start have been copied again.
    has_retried: bool,
}

/// A request for records. Its end has to be reported with [`CatchUp::end_transfer`].
#[derive(Debug)]
pub struct Transfer {
    pub from: NodeName,
    /// The index after which records are requested; 0 for all records, to compare them.
    pub since: u64,
    /// What that node had announced.
    progress: Progress,
}

impl CatchUp {
    pub fn new(catalogue: &Catalogue, node: &NodeName, has_seeds: bool, now: Moment) -> Self {
        Self {
            peers: PeerHistories::default(),
            startup: Startup::new(catalogue, node, has_seeds, now),
            sources: Vec::new(),
            rejected: Vec::new(),
            discarded: 0,
            discarded_at: ChangeId::default(),
            lagging_since: None,
            has_retried: false,
        }
    }

    /// Records what `from` has announced. Returns the transfer to begin, if it has something that this node needs.
    pub fn handle_progress<L>(
        &mut self,
        from: &NodeName,
        progress: Progress,
        consensus: &Consensus<L>,
        now: Moment,
    ) -> Option<Transfer> {
        let catalogue = consensus.catalogue();
        let since = match self.peers.record(from, progress.clone(), catalogue, now) {
            Offer::Comparison => 0,
            Offer::Continuation if self.needs_records(from, &progress, consensus, now) => {
                catalogue.complete_until()
            }
            Offer::Continuation | Offer::Nothing => return None,
        };
        self.begin_transfer(from, progress, since)
    }

    /// Returns whether to copy records from a node with the same history. Voters get entries from the leader, and
    /// copy records only if that does not work.
    fn needs_records<L>(
        &mut self,
        from: &NodeName,
        progress: &Progress,
        consensus: &Consensus<L>,
        now: Moment,
    ) -> bool {
        let catalogue = consensus.catalogue();
        let own = catalogue.index();
        let is_behind = self.peers.are_ahead_of(catalogue);
        let lagging_since = self.lagging_since.filter(|_| is_behind).unwrap_or(now);
        self.lagging_since = is_behind.then_some(lagging_since);
        if progress.index < own {
            return false;
        }
        let is_retry = catalogue.complete_until() < own && !self.has_retried;
        self.has_retried |= is_retry;
        if !consensus.is_voter() {
            return progress.is_needed || is_retry || progress.index > own;
        }
        // The leader sends nothing that a voter has confirmed once, even if it was restored from a backup since.
        let needs_snapshot =
            consensus.replica.last().index < own && consensus.leader(now).as_ref() == Some(from);
        let can_wait = self.startup.is_over() && !consensus.is_leader() && now.since(lagging_since) < LAG_MAX;
        // Elections take indexes too, at which another branch may have changes, so only commands count.
        let last_command = consensus.committed().last().map_or(0, |(index, _)| *index);
        let is_ahead = progress.index > own.max(last_command);
        progress.is_needed || is_retry || needs_snapshot || is_ahead && !can_wait
    }

    fn begin_transfer(&mut self, from: &NodeName, progress: Progress, since: u64) -> Option<Transfer> {
        let entries = if since == 0 { u64::MAX } else { progress.index.saturating_sub(since) };
        self.add_source(from, entries).then(|| Transfer { from: from.clone(), since, progress })
    }

    /// Adds a node that has this many more entries as a source, unless there are enough. A few records
    /// are copied from several nodes at once, because lost packets can delay each transfer.
    fn add_source(&mut self, source: &NodeName, entries: u64) -> bool {
        let transfers_max = if entries <= FEW_ENTRIES { TRANSFERS_MAX } else { 1 };
        let is_added = self.sources.len() < transfers_max && !self.sources.contains(source);
        if is_added {
            self.sources.push(source.clone());
        }
        is_added
    }

    /// Records that a transfer has ended, with or without a response.
    pub fn end_transfer(&mut self, transfer: &Transfer) {
        self.sources.retain(|source| *source != transfer.from);
    }

    /// Returns the transfer of all records that follows one whose records do not continue this node's history,
    /// unless they were compared lately.
    pub fn compare_instead(&mut self, transfer: &Transfer) -> Option<Transfer> {
        if self.peers.is_compared(&transfer.progress) {
            return None;
        }
        self.begin_transfer(&transfer.from, transfer.progress.clone(), 0)
    }

    /// Records what was rejected and discarded when this node adopted `catalogue`.
    pub fn handle_adoption(&mut self, adoption: Adoption, catalogue: &Catalogue) {
        self.rejected = adoption.rejected;
        if !adoption.discarded.is_empty() {
            self.discarded = adoption.discarded.len() as u32;
            self.discarded_at = catalogue.lineage().head;
        }
    }

    /// Records the result of a transfer, after which this node has `catalogue`. Returns whether both nodes have the
    /// same history, so that the log may continue after the other's records.
    pub fn handle_result(
        &mut self,
        transfer: &Transfer,
        conflict: Option<Conflict>,
        catalogue: &Catalogue,
        now: Moment,
    ) -> bool {
        if transfer.since == 0 {
            self.peers.update(catalogue, now);
            self.peers.compared(&transfer.progress, conflict, now);
        }
        conflict.is_none() && catalogue.relation(&transfer.progress) == Relation::Same
    }

    /// Forgets what is outdated, and draws the conclusions from what other nodes have announced.
    pub fn review(&mut self, catalogue: &Catalogue, now: Moment) -> Verdict {
        self.peers.update(catalogue, now);
        let discarded = if catalogue.lineage().head == self.discarded_at { self.discarded } else { 0 };
        let condition =
            Condition { conflict: self.peers.conflicts().next(), discarded, ..Condition::default() };
        Verdict { condition, gives_way: self.peers.forbid_leading(), reported_leader: self.peers.leader(now) }
    }

    /// Ends the startup if it is time. Returns `true` once, if it ends although this node is still behind.
    pub fn update_startup<L>(&mut self, consensus: &Consensus<L>, now: Moment) -> bool {
        if self.startup.is_over() {
            return false;
        }
        let replica = consensus.replica();
        let catalogue = consensus.catalogue();
        // The only voter has nobody to tell it that the rest of its log is committed.
        let has_unapplied = replica.voters().voters().eq([replica.id()])
            && !replica.commands_after(catalogue.index()).is_empty()
            && !consensus.is_disk_failing(now);
        let knowledge = Knowledge {
            has_peers: !self.peers.is_empty(),
            has_witness: self.peers.leader(now).is_some(),
            is_behind: has_unapplied || self.peers.are_ahead_of(catalogue),
            is_copying: !self.sources.is_empty(),
        };
        self.startup.update(knowledge, now)
    }

    /// Returns whether the startup is over. Until then, the node neither serves clients nor accepts changes.
    pub fn has_started(&self) -> bool {
        self.startup.is_over()
    }

    /// Returns the name of the leader, if there is one. Nodes that are no voters know it from these.
    pub fn leader<L>(&self, consensus: &Consensus<L>, now: Moment) -> Option<NodeName> {
        if consensus.is_voter() { consensus.leader(now) } else { self.peers.leader(now) }
    }

    pub fn peers(&self) -> &PeerHistories {
        &self.peers
    }

    /// Returns the documents of the last update that were not accepted.
    pub fn rejected(&self) -> &[RejectedDocument] {
        &self.rejected
    }
}

impl Catalogue {
    /// Applies the records after the entry at `since` to a copy of this catalogue, which replaces it if they are
    /// adopted. Takes long, because it checks their signatures.
    pub fn with_records(
        &self,
        update: CatalogueUpdate,
        since: u64,
        root: RootSigners<'_>,
        in_force: &DocumentsInForce,
        is_leader: bool,
    ) -> Result<(Self, Reconciled), UpdateError> {
        let mut catalogue = self.clone();
        let reconciled = if since == 0 {
            catalogue.reconcile(update, root)?
        } else if update.is_newer_than(&catalogue) {
            let rejected = catalogue.install(update, root, in_force.fleet().as_ref())?;
            if rejected.iter().any(RejectedDocument::is_contradiction) {
                return Err(UpdateError::OtherDocuments);
            }
            Reconciled::Adopted(Adoption { rejected, ..Adoption::default() })
        } else {
            // Another transfer was faster.
            Reconciled::Unchanged
        };
        // Entries are not signed, so they alone must not make a leader doubt its log.
        let is_same_epoch = catalogue.epoch().compare(&self.epoch()).is_some_and(Ordering::is_eq);
        let is_adopted = matches!(reconciled, Reconciled::Adopted(_));
        if is_adopted && is_leader && is_same_epoch && !catalogue.has_versions_beyond(self) {
            return Ok((catalogue, Reconciled::Unchanged));
        }
        Ok((catalogue, reconciled))
    }
}

/// How long a voter waits for entries that others have applied.
const LAG_MAX: Duration = Duration::from_secs(2);
/// The maximum number of transfers at a time.
const TRANSFERS_MAX: usize = 3;
/// The number of missing entries up to which several nodes are asked.
const FEW_ENTRIES: u64 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_records_are_copied_from_several_nodes_and_many_from_one() {
        let added = |entries| {
            let mut catch_up =
                CatchUp::new(&Catalogue::default(), &"own".parse().unwrap(), false, Moment::default());
            let sources = ["a", "a", "b", "c", "d"].map(|name| name.parse().unwrap());
            sources.map(|source| catch_up.add_source(&source, entries))
        };
        assert_eq!(added(1), [true, false, true, true, false]);
        assert_eq!(added(1_000), [true, false, false, false, false]);
    }
}
