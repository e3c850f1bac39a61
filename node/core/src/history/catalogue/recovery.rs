//! Proofs that a history was continued after the loss of its voters.
//!
//! Former voters that start again with their old data could continue it in another way. All nodes follow the
//! history with the most recoveries instead, and forget the changes and voters of the other one.

use super::record::{Record, RecordKey, Recovery};
use super::{Catalogue, CatalogueUpdate};
use crate::history::signature::SignedDocument;
use crate::history::signer_rights::SignerRights;

impl Catalogue {
    /// Returns how often the history was continued after the loss of its voters.
    pub fn recoveries(&self) -> u64 {
        count(self.records.get(&RecordKey::Recovery).map(|record| &**record))
    }

    /// Records that the history continues without its voters. `proof` is an empty document with the path
    /// `DocumentPath::recovery`, whose version is the new number of recoveries.
    pub fn recover(&mut self, proof: SignedDocument, rights: &SignerRights) -> Result<(), String> {
        let next = self.recoveries() + 1;
        if proof.version != next {
            return Err(format!("the history was recovered {} times; try again", next - 1));
        }
        let recovery = Recovery { modified: self.index + 1, proof };
        recovery.check(rights)?;
        self.put(Record::Recovery(recovery));
        Ok(())
    }

    /// Removes all changes and voters.
    pub(super) fn forget_changes_and_voters(&mut self) {
        let is_document = |key: &RecordKey| matches!(key, RecordKey::Document(_));
        let gone: Vec<_> = self.records.keys().filter(|key| !is_document(key)).cloned().collect();
        for key in gone {
            self.remove(key);
        }
    }
}

impl CatalogueUpdate {
    /// Returns whether the update contains anything that `catalogue` may lack.
    pub fn is_newer_than(&self, catalogue: &Catalogue) -> bool {
        (self.recoveries, self.index) > (catalogue.recoveries(), catalogue.complete_until())
    }

    /// Returns whether the update belongs to a later recovery than `known`, and contains valid proof of it.
    /// Returns an error if it belongs to an earlier one.
    pub(super) fn is_recovered(&self, known: u64, rights: &SignerRights) -> Result<bool, String> {
        if self.recoveries < known {
            return Err("it belongs to voters that were replaced by `graticule history recover`".to_owned());
        }
        let recovery = self.records.iter().find(|record| record.key() == RecordKey::Recovery);
        if let Some(Record::Recovery(recovery)) = recovery {
            recovery.check(rights)?;
        }
        if self.recoveries > known && count(recovery) != self.recoveries {
            return Err("it lacks the signature of the recovery".to_owned());
        }
        Ok(self.recoveries > known)
    }
}

fn count(recovery: Option<&Record>) -> u64 {
    if let Some(Record::Recovery(recovery)) = recovery { recovery.proof.version } else { 0 }
}
