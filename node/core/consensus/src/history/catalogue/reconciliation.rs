//! Compares the whole catalogue of another node with this one, and adopts it if that loses nothing, or if an
//! operator has signed that it replaces this one. Everything else is a conflict that only an operator can resolve.

use std::cmp::Ordering;
use std::sync::Arc;

use minicbor::{Decode, Encode};

use super::change_record::ChangeRecord;
use super::document_record::DocumentRecord;
use super::record::{Record, RecordKey};
use super::{Catalogue, CatalogueUpdate, UpdateError};
use crate::history::signer_rights::{RejectedDocument, RootSigners, SignerRights};

/// The result of comparing the catalogue of another node with this one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reconciled {
    /// The other node has nothing new.
    Unchanged,
    /// Its catalogue has replaced this one.
    Adopted(Adoption),
    /// Both stay as they are.
    Conflict(Conflict),
}

/// The effects of adopting another catalogue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Adoption {
    /// The documents that are not accepted because of their signatures.
    pub rejected: Vec<RejectedDocument>,
    /// The changes that only this node had, and that a recovery has discarded.
    pub discarded: Vec<ChangeRecord>,
    /// Whether this node's log does not lead to the adopted catalogue, so that it must not vote with it.
    pub is_other_branch: bool,
}

/// A difference between the histories of two nodes that they cannot resolve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Conflict {
    /// What differs.
    pub kind: ConflictKind,
    /// Whether this node must not lead: it provably lacks changes, or its history has the lower rank.
    pub gives_way: bool,
}

/// What differs between the histories of two nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum ConflictKind {
    /// They were founded separately.
    #[n(0)]
    OtherHistory,
    /// Each has changes that the other lacks.
    #[n(1)]
    Fork,
    /// The other node has gone on without changes that this one has.
    #[n(2)]
    LostChanges,
    /// The other node follows a recovery whose signature this one does not accept.
    #[n(3)]
    UnverifiedRecovery,
}

/// The catalogue of another node, and how it differs from this one.
struct Comparison {
    /// Has only accepted signatures. For rejected documents, it has the versions of this node.
    other: Catalogue,
    rejected: Vec<RejectedDocument>,
    /// Whether the other node vouches for having all documents.
    is_complete: bool,
    /// The changes that only this node has.
    own_changes: Vec<ChangeRecord>,
    /// The index of the first change that only the other node has.
    first_new_change: Option<u64>,
    /// Whether the other node has signed versions that this one lacks. Unlike changes, they cannot be forged.
    gains_versions: bool,
    /// Whether this node has signed versions that the other one lacks.
    loses_versions: bool,
}

impl Catalogue {
    /// Compares all records of another node with this catalogue, and replaces it if that is right. An invalid
    /// update changes nothing.
    pub fn reconcile(
        &mut self,
        update: CatalogueUpdate,
        root: RootSigners<'_>,
    ) -> Result<Reconciled, UpdateError> {
        update.check_end()?;
        let fleet = update.fleet(&root.rights(None))?.ok_or(UpdateError::NoFleet)?;
        let rights = root.rights(Some(&fleet));
        let comparison = self.compare(update, &rights);
        let verdict = match comparison.other.epoch().compare(&self.epoch()) {
            _ if self.index == 0 => Verdict::Adopt { is_other_branch: false },
            Some(Ordering::Less) => Verdict::Keep,
            Some(Ordering::Equal) => self.judge_same_epoch(&comparison),
            Some(Ordering::Greater) => self.judge_later_recovery(&comparison, &rights),
            None => self.judge_other_history(&comparison, &rights),
        };
        Ok(match verdict {
            Verdict::Keep => Reconciled::Unchanged,
            Verdict::Conflict { kind, gives_way } => Reconciled::Conflict(Conflict { kind, gives_way }),
            Verdict::Adopt { is_other_branch } => {
                Reconciled::Adopted(self.adopt(comparison, is_other_branch))
            }
        })
    }

    fn compare(&self, update: CatalogueUpdate, rights: &SignerRights) -> Comparison {
        let mut other = Self { history: update.history, index: update.index, ..Self::default() };
        let mut rejected = Vec::new();
        for record in update.records {
            let Record::Document(mut document) = record else {
                other.put(record);
                continue;
            };
            let known = self.document(&document.path);
            let known = known.filter(|known| document.check_successor_of(Some(known)).is_ok());
            match document.verify(known, rights) {
                Ok(()) => other.put(Record::Document(document)),
                Err(problem) => {
                    rejected.push(document.rejected(problem));
                    if let Some(known) = known {
                        other.put_document(known.clone());
                    }
                }
            }
        }
        let first_new_change =
            other.changes().find(|change| self.lacks(change.id())).map(|change| change.index);
        Comparison {
            is_complete: update.checksum.is_some(),
            own_changes: self.changes().filter(|change| other.lacks(change.id())).cloned().collect(),
            first_new_change,
            gains_versions: other.has_versions_beyond(self),
            loses_versions: self.has_versions_beyond(&other),
            other,
            rejected,
        }
    }

    /// Returns whether this catalogue has a signed version that is later than those of `other`, or differs from it.
    pub fn has_versions_beyond(&self, other: &Self) -> bool {
        let is_continued = |own: &DocumentRecord| {
            other.document(&own.path).is_some_and(|theirs| theirs.check_successor_of(Some(own)).is_ok())
        };
        !self.documents().all(is_continued)
    }

    /// Both catalogues should come from one log. They do not if voters were restored from a backup.
    fn judge_same_epoch(&self, comparison: &Comparison) -> Verdict {
        let Comparison { other, first_new_change, gains_versions, .. } = comparison;
        let fork = Verdict::Conflict { kind: ConflictKind::Fork, gives_way: *gains_versions };
        match (comparison.own_changes.first(), first_new_change) {
            (Some(_), Some(_)) => return fork,
            (Some(own), None) if own.index <= other.index => {
                return Verdict::Conflict { kind: ConflictKind::LostChanges, gives_way: false };
            }
            (Some(_), None) => return Verdict::Keep,
            (None, _) => {}
        }
        let is_ahead = other.index > self.complete_until() && other.index >= self.index;
        let has_news = is_ahead || first_new_change.is_some() && *gains_versions;
        if !has_news || comparison.loses_versions && !comparison.is_complete {
            return Verdict::Keep;
        }
        if comparison.loses_versions {
            return fork;
        }
        let is_other_branch = *gains_versions && first_new_change.is_some_and(|first| first <= self.index);
        Verdict::Adopt { is_other_branch }
    }

    fn judge_later_recovery(&self, comparison: &Comparison, rights: &SignerRights) -> Verdict {
        let other = &comparison.other;
        if !other.has_signed_recovery(rights) {
            return Verdict::Conflict { kind: ConflictKind::UnverifiedRecovery, gives_way: false };
        }
        // Any node can attach another identity to the signature of a recovery that this one follows already.
        let is_proven = other.recovery_order().is_some() || other.recoveries() > self.recoveries();
        if is_proven || comparison.own_changes.is_empty() && !comparison.loses_versions {
            return Verdict::Adopt { is_other_branch: true };
        }
        Verdict::Conflict { kind: ConflictKind::Fork, gives_way: true }
    }

    /// The higher rank decides only who leads. It must not replace documents: the senior history can be one that
    /// was given up long ago, on a disk that was forgotten.
    fn judge_other_history(&self, comparison: &Comparison, rights: &SignerRights) -> Verdict {
        let other = &comparison.other;
        let replaces = |one: &Self, replaced: &Self| {
            let order = one.recovery_order().filter(|order| order.replaces.contains(&replaced.history));
            order.map(|order| (order.time_ms, order.id))
        };
        let theirs = replaces(other, self).filter(|_| other.has_signed_recovery(rights));
        let own = replaces(self, other);
        let gives_way = own.is_none() && other.seniority() > self.seniority();
        if theirs > own || gives_way && self.is_founding_of(other) && !comparison.loses_versions {
            return Verdict::Adopt { is_other_branch: true };
        }
        Verdict::Conflict { kind: ConflictKind::OtherHistory, gives_way }
    }

    /// Returns whether this history has had no change since it began with the same versions as `other`.
    fn is_founding_of(&self, other: &Self) -> bool {
        let mut own = self.changes();
        let founding = own.next().zip(other.changes().next());
        own.next().is_none() && founding.is_some_and(|(own, theirs)| own.documents == theirs.documents)
    }

    fn adopt(&mut self, comparison: Comparison, is_other_branch: bool) -> Adoption {
        let Comparison { other, rejected, own_changes, loses_versions, .. } = comparison;
        let is_same_epoch = other.epoch().compare(&self.epoch()) == Some(Ordering::Equal);
        let erased = self.erasures.digest();
        let is_unchanged = self.is_founding_of(&other) && !loses_versions;
        let is_identified = other.epoch().recovery.random.is_some();
        // The other node may have copied the recovery from one that has dropped its identity.
        let is_retained = |key: &RecordKey| *key == RecordKey::Recovery && is_same_epoch && !is_identified;
        let obsolete =
            self.records.keys().filter(|key| !other.records.contains_key(key) && !is_retained(key));
        for key in obsolete.cloned().collect::<Vec<_>>() {
            self.remove(key);
        }
        let complete_until = if is_same_epoch && !is_other_branch { self.complete_until() } else { 0 };
        self.rejected_after = (!rejected.is_empty()).then_some(complete_until);
        if !is_same_epoch && other.is_rebuilt() {
            // A restore skips versions, so these do not show that it has gone back to the time before an erasure.
            self.erasures = other.erasures.clone();
        }
        self.history = other.history;
        self.index = other.index;
        for (_, record) in other.records.into_iter().filter(|(key, _)| !is_retained(key)) {
            self.put(Arc::unwrap_or_clone(record));
        }
        self.forget_old_changes();
        self.erase_in_copies(erased);
        Adoption { rejected, discarded: if is_unchanged { Vec::new() } else { own_changes }, is_other_branch }
    }
}

enum Verdict {
    Keep,
    Adopt { is_other_branch: bool },
    Conflict { kind: ConflictKind, gives_way: bool },
}

#[cfg(test)]
mod tests;
