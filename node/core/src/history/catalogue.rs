//! The state that results from the entries of the log: all documents, the latest changes, and the voters.
//!
//! Every node derives the same catalogue from the same entries. It consists of records that remember when
//! they were last modified, so a node that lags behind copies only what it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_gossip_core::{MeshName, NodeName};

use super::document_path::DocumentPath;
use super::entry::{Change, Entry, Halt, Revision, Scope, Stage};
use super::signature::SignedDocument;
use super::signer_rights::{RejectedDocument, SignerRights};
use crate::codec;
use crate::policy::{Fleet, SignerKey};

mod record;
mod recovery;

pub(super) use record::DocumentRecord;
pub use record::{CatalogueUpdate, ChangeRecord, ChangeState, ChangedDocument, VoterRecord};
use record::{Ending, Record, RecordKey};

/// The documents of a fleet in all versions that matter, the latest changes, and the voters.
#[derive(Debug, Clone, Default)]
pub struct Catalogue {
    /// Identifies the history: a random number that was drawn when it began.
    history: u64,
    /// The index of the last entry that was applied.
    index: u64,
    records: BTreeMap<RecordKey, Arc<Record>>,
    /// The index after which documents of other nodes were rejected, if there are any. They are copied again
    /// with the next update.
    rejected_after: Option<u64>,
    /// The records that have changed since [`Catalogue::take_unsaved`].
    unsaved: BTreeSet<RecordKey>,
}

/// The reason why an entry has no effect.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// Another change was published first.
    #[error("{path} has version {latest} by now; compare your documents with those of the fleet again")]
    Outdated {
        /// The document.
        path: DocumentPath,
        /// Its latest version.
        latest: u64,
    },
    /// Another change of the document is being rolled out.
    #[error("change {change} of {path} is still being rolled out; wait until it has ended, or halt it")]
    InProgress {
        /// The document.
        path: DocumentPath,
        /// The other change.
        change: u64,
    },
    /// The entry contradicts itself.
    #[error("the change is malformed: {0}")]
    Malformed(&'static str),
    /// There is no such rollout.
    #[error("change {0} is not being rolled out")]
    NoRollout(u64),
}

impl Catalogue {
    /// Maximum number of changes that are remembered.
    pub const CHANGES_MAX: usize = 1_000;

    /// Creates the catalogue of a new history from documents that are in force everywhere. `history` is a
    /// random number that identifies it.
    pub fn found(history: u64, documents: Vec<SignedDocument>, index: u64, accepted_ms: u64) -> Self {
        let mut catalogue = Self { history, index, ..Self::default() };
        let mut named = Vec::new();
        for document in documents {
            named.push(ChangedDocument::of(&document));
            let record = DocumentRecord::first(document, catalogue.index);
            catalogue.put(Record::Document(Box::new(record)));
        }
        let note = "start of the history".to_owned();
        let state = ChangeState::Active;
        let modified = catalogue.index;
        catalogue.put(Record::Change(ChangeRecord {
            index: modified,
            modified,
            accepted_ms,
            note,
            documents: named,
            state,
            requests: 0,
        }));
        catalogue
    }

    /// Returns the random number that identifies the history; 0 if there is none.
    pub fn history(&self) -> u64 {
        self.history
    }

    /// Returns the index of the last entry that was applied.
    pub fn index(&self) -> u64 {
        self.index
    }

    /// Returns the index after which records have to be copied from other nodes.
    pub fn complete_until(&self) -> u64 {
        self.rejected_after.unwrap_or(self.index)
    }

    /// Applies the entry at `index`. An entry that contradicts the catalogue has no effect.
    pub fn apply(&mut self, index: u64, entry: &Entry) -> Result<(), Rejection> {
        self.index = index;
        match entry {
            Entry::Change(change) => self.change(change),
            Entry::Stage(stage) => self.stage(stage),
            Entry::Halt(halt) => self.halt(halt),
            Entry::Holders(nodes) => {
                self.put(Record::Holders { modified: index, nodes: nodes.clone() });
                Ok(())
            }
            Entry::Voter(change) => {
                self.put(Record::Voter(VoterRecord::of(change, index)));
                Ok(())
            }
        }
    }

    /// Records that an entry without effect on the catalogue was applied.
    pub fn skip_to(&mut self, index: u64) {
        self.index = self.index.max(index);
    }

    /// Returns the index of a change if it was published already, for example because the response to the first
    /// attempt was lost.
    pub fn published(&self, change: &Change) -> Option<u64> {
        let new = &change.revisions.first()?.document;
        let is_known = self.document(&new.path)?.versions().any(|known| known == new);
        let is_of = |change: &&ChangeRecord| {
            change.documents.iter().any(|known| known.path == new.path && known.version == new.version)
        };
        is_known.then(|| self.changes().rev().find(is_of)).flatten().map(|change| change.index)
    }

    /// Returns why `change` would have no effect, if that is so.
    pub fn check(&self, change: &Change) -> Result<(), Rejection> {
        if change.revisions.is_empty() {
            return Err(Rejection::Malformed("it contains no document"));
        }
        let mut paths = BTreeSet::new();
        for revision in &change.revisions {
            if !paths.insert(&revision.document.path) {
                return Err(Rejection::Malformed("it contains a document twice"));
            }
            self.check_revision(revision)?;
        }
        Ok(())
    }

    fn check_revision(&self, Revision { document, fallback }: &Revision) -> Result<(), Rejection> {
        let next = document.version.checked_add(1);
        if fallback.path != document.path || Some(fallback.version) != next {
            return Err(Rejection::Malformed("a document lacks the version to return to"));
        }
        let Some(known) = self.document(&document.path) else { return Ok(()) };
        let path = || document.path.clone();
        if known.latest.checked_add(1) != Some(document.version) {
            return Err(Rejection::Outdated { path: path(), latest: known.latest });
        }
        match &known.candidate {
            Some(candidate) => Err(Rejection::InProgress { path: path(), change: candidate.change }),
            None => Ok(()),
        }
    }

    fn change(&mut self, change: &Change) -> Result<(), Rejection> {
        self.check(change)?;
        let index = self.index;
        for revision in &change.revisions {
            let known = self.document(&revision.document.path).cloned();
            let record = known.unwrap_or_else(|| DocumentRecord::unpublished(revision.document.path.clone()));
            self.put(Record::Document(Box::new(record.with(index, revision, change.immediate))));
        }
        let state =
            if change.immediate { ChangeState::Active } else { ChangeState::Rolling { nodes: Vec::new() } };
        let documents = change.revisions.iter().map(|revision| ChangedDocument::of(&revision.document));
        self.put(Record::Change(ChangeRecord {
            index,
            modified: index,
            accepted_ms: change.accepted_ms,
            note: change.note.clone(),
            documents: documents.collect(),
            state,
            requests: 0,
        }));
        self.forget_old_changes();
        Ok(())
    }

    fn stage(&mut self, stage: &Stage) -> Result<(), Rejection> {
        let change = self.rolling(stage.change).cloned().ok_or(Rejection::NoRollout(stage.change))?;
        let reached = match &stage.scope {
            Scope::Nodes(nodes) => ChangeState::Rolling { nodes: nodes.clone() },
            Scope::All => {
                self.settle(&change, Ending::Accepted);
                ChangeState::Active
            }
        };
        self.put(Record::Change(ChangeRecord {
            state: reached,
            modified: self.index,
            requests: stage.requests,
            ..change
        }));
        Ok(())
    }

    fn halt(&mut self, halt: &Halt) -> Result<(), Rejection> {
        let change = self.rolling(halt.change).cloned().ok_or(Rejection::NoRollout(halt.change))?;
        let (reason, nodes) = (halt.reason.clone(), change.state.nodes());
        let state = if halt.is_kept && !nodes.is_empty() {
            self.settle(&change, Ending::Kept);
            ChangeState::Halted { reason, nodes: nodes.to_vec() }
        } else {
            self.settle(&change, Ending::RolledBack);
            ChangeState::RolledBack { reason }
        };
        self.put(Record::Change(ChangeRecord { state, modified: self.index, ..change }));
        Ok(())
    }

    /// Ends the rollout of all documents of a change.
    fn settle(&mut self, change: &ChangeRecord, ending: Ending) {
        for changed in &change.documents {
            let Some(record) = self.document(&changed.path).cloned() else { continue };
            let record = record.settled(self.index, change.state.nodes(), ending);
            self.put(Record::Document(Box::new(record)));
        }
    }

    /// Returns the documents of a change that is being rolled out.
    pub(super) fn candidates(&self, change: u64) -> Vec<Revision> {
        let candidates = self.documents().filter_map(|document| document.candidate.as_ref());
        let candidates = candidates.filter(|candidate| candidate.change == change);
        candidates.map(|candidate| candidate.revision.clone()).collect()
    }

    /// Returns the nodes on which a change is in force, unless these are all or none. A halted change stays in
    /// force on its nodes until a later one replaces its documents.
    pub fn nodes<'c>(&self, change: &'c ChangeRecord) -> &'c [NodeName] {
        let is_in_force = |changed: &ChangedDocument| {
            self.document(&changed.path).is_some_and(|record| record.is_partly_in_force(changed.version))
        };
        let nodes = change.state.nodes();
        if nodes.is_empty() || change.documents.iter().any(is_in_force) { nodes } else { &[] }
    }

    /// Returns a change if it is being rolled out.
    fn rolling(&self, change: u64) -> Option<&ChangeRecord> {
        self.changes().find(|known| known.index == change && known.state.is_rolling())
    }

    fn forget_old_changes(&mut self) {
        let finished = self.changes().filter(|change| !change.state.is_rolling()).map(|change| change.index);
        let surplus = self.changes().count().saturating_sub(Self::CHANGES_MAX);
        for index in finished.take(surplus).collect::<Vec<_>>() {
            let key = RecordKey::Change(index);
            self.records.remove(&key);
            self.unsaved.insert(key);
        }
    }

    /// Returns all changes that are remembered, the oldest first.
    pub fn changes(&self) -> impl DoubleEndedIterator<Item = &ChangeRecord> {
        let all = self.records.range(RecordKey::Change(0)..=RecordKey::Change(u64::MAX));
        all.filter_map(|(_, record)| if let Record::Change(change) = &**record { Some(change) } else { None })
    }

    /// Returns the voters, and the nodes that were voters.
    pub fn voters(&self) -> impl Iterator<Item = &VoterRecord> {
        let all = self.records.range(RecordKey::Voter(0)..=RecordKey::Voter(u64::MAX));
        all.filter_map(|(_, record)| if let Record::Voter(voter) = &**record { Some(voter) } else { None })
    }

    /// Returns the nodes that may hold leases of budgets.
    pub fn holders(&self) -> &[NodeName] {
        match self.records.get(&RecordKey::Holders).map(AsRef::as_ref) {
            Some(Record::Holders { nodes, .. }) => nodes,
            _ => &[],
        }
    }

    pub(super) fn documents(&self) -> impl Iterator<Item = &DocumentRecord> {
        let all = self.records.values();
        all.filter_map(
            |record| if let Record::Document(document) = &**record { Some(&**document) } else { None },
        )
    }

    pub(super) fn document(&self, path: &DocumentPath) -> Option<&DocumentRecord> {
        match &**self.records.get(&RecordKey::Document(path.clone()))? {
            Record::Document(document) => Some(document),
            _ => None,
        }
    }

    /// Returns the version of a document that is in force where no rollout applies, if it is not removed.
    pub fn active(&self, path: &DocumentPath) -> Option<&SignedDocument> {
        self.document(path)?.active.as_ref().filter(|active| active.contents.is_some())
    }

    /// Returns the version of a document that was in force before the active one.
    pub fn previous(&self, path: &DocumentPath) -> Option<&SignedDocument> {
        self.document(path)?.previous.as_ref()
    }

    /// Returns the latest version of a document that was signed, or 0 if there is none.
    pub fn latest_version(&self, path: &DocumentPath) -> u64 {
        self.document(path).map_or(0, |document| document.latest)
    }

    /// Returns for each document that was ever in force everywhere the latest version that was signed, the
    /// active version, which can be a removal, and the one before it.
    pub fn latest(&self) -> impl Iterator<Item = (u64, &SignedDocument, Option<&SignedDocument>)> {
        self.documents().filter_map(|document| {
            Some((document.latest, document.active.as_ref()?, document.previous.as_ref()))
        })
    }

    /// Returns the documents that are in force where no rollout applies, ordered by path.
    pub fn all_active(&self) -> impl Iterator<Item = &SignedDocument> {
        let active = self.documents().filter_map(|document| document.active.as_ref());
        active.filter(|active| active.contents.is_some())
    }

    fn put(&mut self, record: Record) {
        let key = record.key();
        if self.records.get(&key).is_some_and(|known| **known == record) {
            return;
        }
        self.unsaved.insert(key.clone());
        self.records.insert(key, Arc::new(record));
    }

    /// Returns the records that have changed since the last call, as keys and values to be stored. A record
    /// without a value was removed.
    pub fn take_unsaved(&mut self) -> Vec<(Vec<u8>, Option<Vec<u8>>)> {
        let changed = std::mem::take(&mut self.unsaved);
        let saved = |key: RecordKey| {
            (codec::encode(&key), self.records.get(&key).map(|record| codec::encode(&**record)))
        };
        changed.into_iter().map(saved).collect()
    }

    /// Restores a catalogue from stored records. `complete_until` is that of the stored catalogue.
    pub fn restore<'r>(
        (history, index, complete_until): (u64, u64, u64),
        stored: impl IntoIterator<Item = &'r [u8]>,
    ) -> Result<Self, String> {
        let rejected_after = (complete_until < index).then_some(complete_until);
        let mut catalogue = Self { history, index, rejected_after, ..Self::default() };
        for record in stored {
            let record: Record = codec::decode(record)?;
            catalogue.records.insert(record.key(), Arc::new(record));
        }
        Ok(catalogue)
    }

    /// Returns the records that were modified after the entry at `index`.
    pub fn since(&self, index: u64) -> CatalogueUpdate {
        let records = self.records.values().filter(|record| record.modified() > index);
        let records = records.map(|record| Record::clone(record)).collect();
        CatalogueUpdate { history: self.history, index: self.index, records, recoveries: self.recoveries() }
    }

    /// Applies an update of another node, after checking the signatures of all documents that are new here.
    /// `fleet` is the fleet document that is in force. Returns the documents that are not accepted, which stay
    /// as they are. An invalid update changes nothing.
    pub fn install(
        &mut self,
        update: CatalogueUpdate,
        (mesh, root): (&MeshName, &[SignerKey]),
        fleet: Option<&Fleet>,
    ) -> Result<Vec<RejectedDocument>, String> {
        let new_fleet = update.fleet(&SignerRights::new(mesh.clone(), root, None))?;
        let rights = SignerRights::new(mesh.clone(), root, new_fleet.as_ref().or(fleet));
        let is_recovered = update.is_recovered(self.recoveries(), &rights)?;
        if update.index <= self.complete_until() && !is_recovered {
            return Err(format!("it ends at entry {}, and this node has {}", update.index, self.index));
        }
        if self.index > 0 && update.history != self.history {
            return Err("it belongs to another history; a fleet has one".to_owned());
        }
        if update.records.iter().any(|record| record.modified() > update.index) {
            return Err("it contains records from after its end".to_owned());
        }
        let (mut accepted, mut rejected) = (Vec::new(), Vec::new());
        for mut record in update.records {
            if let Record::Document(document) = &mut record
                && let Err(problem) = document.verify(self.document(&document.path), &rights)
            {
                rejected.push(document.rejected(problem));
            } else {
                accepted.push(record);
            }
        }
        if is_recovered {
            self.forget_changes_and_voters();
        }
        let complete_until = if is_recovered { 0 } else { self.complete_until() };
        self.rejected_after = (!rejected.is_empty()).then_some(complete_until);
        (self.history, self.index) = (update.history, update.index);
        for record in accepted {
            self.put(record);
        }
        self.forget_old_changes();
        Ok(rejected)
    }
}

impl ChangedDocument {
    fn of(document: &SignedDocument) -> Self {
        Self {
            path: document.path.clone(),
            version: document.version,
            is_removed: document.contents.is_none(),
            key: document.key,
        }
    }
}

#[cfg(test)]
mod tests;
