//! Copies the records that one node lacks from another, without trusting the sender.

use graticule_gossip_core::MeshName;
use minicbor::{Decode, Encode};

use super::Catalogue;
use super::record::{Record, RecordKey};
use crate::history::document_path::DocumentPath;
use crate::history::signer_rights::{RejectedDocument, RootSigners, SignerRights};
use crate::policy::{Fleet, SignerKey};

/// The records that a node lacks, and the index of the last entry that they reflect.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct CatalogueUpdate {
    /// Identifies the history.
    #[n(0)]
    pub(super) history: u64,
    /// The index.
    #[n(1)]
    pub index: u64,
    #[n(2)]
    pub(super) records: Vec<Record>,
    /// How often the history was recovered.
    #[n(3)]
    pub(super) recoveries: u64,
}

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
        let records = records.map(|record| Record::clone(record)).collect();
        CatalogueUpdate { history: self.history, index: self.index, records, recoveries: self.recoveries() }
    }

    /// Applies an update of another node, after checking the signatures of all documents that are new here.
    /// `fleet` is the fleet document that is in force. Returns the documents that are not accepted, which stay
    /// as they are. An invalid update changes nothing.
    pub fn install(
        &mut self,
        update: CatalogueUpdate,
        (mesh, keys): (&MeshName, &[SignerKey]),
        fleet: Option<&Fleet>,
    ) -> Result<Vec<RejectedDocument>, String> {
        let rights = update.rights(RootSigners { mesh, keys }, fleet)?;
        let is_recovered = update.is_recovered(self.recoveries(), &rights)?;
        self.check_continuation(&update, is_recovered)?;
        let VerifiedRecords { accepted, rejected } = self.verify(update.records, &rights);
        if is_recovered {
            self.forget_changes_and_voters();
        }
        let complete_until = if is_recovered { 0 } else { self.complete_until() };
        self.rejected_after = (!rejected.is_empty()).then_some(complete_until);
        (self.history, self.index) = (update.history, update.index);
        self.put_all(accepted);
        Ok(rejected)
    }

    /// Checks that an update continues this history. Only after a recovery, it may end at an earlier entry.
    fn check_continuation(&self, update: &CatalogueUpdate, is_recovered: bool) -> Result<(), String> {
        if update.index <= self.complete_until() && !is_recovered {
            return Err(format!("it ends at entry {}, and this node has {}", update.index, self.index));
        }
        if self.index > 0 && update.history != self.history {
            return Err("it belongs to another history; a fleet has one".to_owned());
        }
        if update.records.iter().any(|record| record.modified() > update.index) {
            return Err("it contains records from after its end".to_owned());
        }
        Ok(())
    }

    fn verify(&self, records: Vec<Record>, rights: &SignerRights) -> VerifiedRecords {
        let mut verified = VerifiedRecords::default();
        for mut record in records {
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

    fn put_all(&mut self, records: Vec<Record>) {
        for record in records {
            self.put(record);
        }
        self.forget_old_changes();
    }
}

impl CatalogueUpdate {
    /// Returns the rights according to the fleet document of the update, or to `in_force` if it has none.
    fn rights(&self, root: RootSigners<'_>, in_force: Option<&Fleet>) -> Result<SignerRights, String> {
        let new = self.fleet(&root.rights(None))?;
        Ok(root.rights(new.as_ref().or(in_force)))
    }

    /// Returns the fleet document, if the update contains one. `root` are the rights of the root signers.
    fn fleet(&self, root: &SignerRights) -> Result<Option<Fleet>, String> {
        let is_fleet = |record: &&Record| record.key() == RecordKey::Document(DocumentPath::fleet());
        let Some(Record::Document(fleet)) = self.records.iter().find(is_fleet) else { return Ok(None) };
        let Some(signed) = &fleet.active else { return Ok(None) };
        root.check(signed).map_err(|problem| format!("{}: {problem}", signed.path))?;
        Ok(signed.fleet())
    }
}

#[cfg(test)]
mod tests;
