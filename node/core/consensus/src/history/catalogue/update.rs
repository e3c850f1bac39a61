//! Copies the records that one node lacks from another, without trusting the sender.

use std::cmp::Ordering;
use std::ops::Bound;

use graticule_node_policy::policy::Fleet;
use minicbor::{Decode, Encode};

use super::lineage::{Epoch, RecoveryId};
use super::record::{Record, RecordKey};
use super::{Catalogue, PAGE_BYTES};
use crate::codec;
use crate::history::document_path::DocumentPath;
use crate::history::signer_rights::{RejectedDocument, RootSigners, SignerRights};

/// The records that a node lacks, and the index of the last entry that they reflect.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CatalogueUpdate {
    /// Identifies the history.
    #[n(0)]
    pub(super) history: u64,
    #[n(1)]
    pub index: u64,
    #[n(2)]
    pub(super) records: Vec<Record>,
    /// How often the history was recovered.
    #[n(3)]
    pub(super) recoveries: u64,
    /// The checksum of the sender's catalogue, unless that is incomplete.
    #[n(4)]
    pub(super) checksum: Option<u64>,
    /// The last recovery. Every sender names it.
    #[n(5)]
    pub(super) recovery: Option<RecoveryId>,
}

/// Why the records of another node are refused as a whole. Each message continues a sentence about the update.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UpdateError {
    #[error("it is empty, or contains records from after its end")]
    Malformed,
    #[error("it has no fleet document")]
    NoFleet,
    #[error(transparent)]
    FleetSignature(#[from] RejectedDocument),
    #[error("it ends at entry {end}, and this node has {own}")]
    Outdated { end: u64, own: u64 },
    #[error("it belongs to another history; a fleet has one")]
    OtherHistory,
    #[error("it belongs to another recovery")]
    OtherRecovery,
    #[error("it does not continue the changes that this node has")]
    OtherChanges,
    #[error("its documents contradict those of this node")]
    OtherDocuments,
}

/// The record with which a page begins; the first one by default.
#[derive(Debug, Default)]
pub(in crate::history) struct PageCursor(pub(super) Option<RecordKey>);

/// The records of an update, after the signatures of its documents were checked.
#[derive(Default)]
struct VerifiedRecords {
    accepted: Vec<Record>,
    rejected: Vec<RejectedDocument>,
}

impl Catalogue {
    /// Returns the records that were modified after the entry at `index`.
    pub fn since(&self, index: u64) -> CatalogueUpdate {
        let records = self.records.values().filter(|record| record.modified() > index);
        self.update(records.map(|record| Record::clone(record)).collect())
    }

    /// Returns one page of the records [`since`](Self::since) an entry, and where the next one begins.
    pub(in crate::history) fn page(
        &self,
        since: u64,
        cursor: &PageCursor,
    ) -> (CatalogueUpdate, Option<PageCursor>) {
        let start = cursor.0.as_ref().map_or(Bound::Unbounded, Bound::Included);
        let mut rest =
            self.records.range((start, Bound::Unbounded)).filter(|(_, record)| record.modified() > since);
        let mut records = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some((_, record)) = rest.next()
        {
            bytes += codec::encoded_bytes(&**record);
            records.push(Record::clone(record));
        }
        (self.update(records), rest.next().map(|(key, _)| PageCursor(Some(key.clone()))))
    }

    fn update(&self, records: Vec<Record>) -> CatalogueUpdate {
        let Epoch { history, recoveries, recovery } = self.epoch();
        let checksum = self.checksum();
        CatalogueUpdate {
            history,
            index: self.index,
            records,
            recoveries,
            checksum,
            recovery: Some(recovery),
        }
    }

    /// Applies an update of another node, after checking the signatures of all documents that are new here.
    /// `fleet` is the fleet document that is in force. Returns the documents that are not accepted, which stay
    /// as they are. An update that is invalid or does not continue this catalogue changes nothing; see
    /// [`Catalogue::reconcile`] for those.
    pub fn install(
        &mut self,
        update: CatalogueUpdate,
        root: RootSigners<'_>,
        fleet: Option<&Fleet>,
    ) -> Result<Vec<RejectedDocument>, UpdateError> {
        let rights = update.rights(root, fleet)?;
        self.check_continuation(&update)?;
        let VerifiedRecords { accepted, rejected } = self.verify(update.records, &rights);
        let mut continued = self.clone();
        continued.rejected_after = (!rejected.is_empty()).then_some(self.complete_until());
        continued.history = update.history;
        continued.index = update.index;
        for record in accepted {
            continued.put(record);
        }
        continued.forget_old_changes();
        continued.erase_in_copies(self.erasures.digest());
        if continued.checksum().zip(update.checksum).is_some_and(|(own, theirs)| own != theirs) {
            return Err(UpdateError::OtherChanges);
        }
        *self = continued;
        Ok(rejected)
    }

    fn check_continuation(&self, update: &CatalogueUpdate) -> Result<(), UpdateError> {
        if !update.is_newer_than(self) {
            return Err(UpdateError::Outdated { end: update.index, own: self.index });
        }
        match update.epoch().compare(&self.epoch()).filter(|_| self.index > 0) {
            None if self.index > 0 => Err(UpdateError::OtherHistory),
            Some(Ordering::Less | Ordering::Greater) => Err(UpdateError::OtherRecovery),
            _ => update.check_end(),
        }
    }

    fn verify(&self, records: Vec<Record>, rights: &SignerRights) -> VerifiedRecords {
        let mut verified = VerifiedRecords::default();
        // Only a comparison of all records verifies a recovery.
        for mut record in records.into_iter().filter(|record| record.key() != RecordKey::Recovery) {
            if let Record::Document(document) = &mut record
                && let Err(problem) = document.verify(self.document(&document.path), rights)
            {
                verified.rejected.push(document.rejected(problem));
            } else {
                verified.accepted.push(record);
            }
        }
        verified
    }
}

impl CatalogueUpdate {
    /// Returns the founding and the last recovery of the sender's history.
    pub fn epoch(&self) -> Epoch {
        Epoch {
            history: self.history,
            recoveries: self.recoveries,
            recovery: self.recovery.unwrap_or_default(),
        }
    }

    /// Returns whether the update ends after the last entry that `catalogue` has completely.
    pub fn is_newer_than(&self, catalogue: &Catalogue) -> bool {
        self.index > catalogue.complete_until() && self.index >= catalogue.index()
    }

    /// Adds the records of the next page, unless it comes from another catalogue.
    pub(in crate::history) fn followed_by(mut self, page: Self) -> Option<Self> {
        let is_same =
            self.epoch() == page.epoch() && self.index == page.index && self.checksum == page.checksum;
        self.records.extend(page.records);
        is_same.then_some(self)
    }

    pub(super) fn check_end(&self) -> Result<(), UpdateError> {
        if self.index == 0 || self.records.iter().any(|record| record.modified() > self.index) {
            return Err(UpdateError::Malformed);
        }
        Ok(())
    }

    /// Returns the rights according to the fleet document of the update, or to `in_force` if it has none.
    fn rights(&self, root: RootSigners<'_>, in_force: Option<&Fleet>) -> Result<SignerRights, UpdateError> {
        let new = self.fleet(&root.rights(None))?;
        Ok(root.rights(new.as_ref().or(in_force)))
    }

    /// Returns the fleet document, if the update contains one. `root` are the rights of the root signers.
    pub(super) fn fleet(&self, root: &SignerRights) -> Result<Option<Fleet>, UpdateError> {
        let is_fleet = |record: &&Record| record.key() == RecordKey::Document(DocumentPath::fleet());
        let Some(Record::Document(fleet)) = self.records.iter().find(is_fleet) else { return Ok(None) };
        let Some(signed) = &fleet.active else { return Ok(None) };
        root.check(signed).map_err(|problem| RejectedDocument::new(signed, &problem))?;
        Ok(signed.fleet())
    }
}

#[cfg(test)]
mod tests;
