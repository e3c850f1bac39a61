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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Entry;
    use crate::history::testing::{Author, append, founded, mesh, node, path, voter};

    /// Returns a history that was recovered `count` times.
    fn recovered(root: &Author, count: u64) -> Catalogue {
        let mut catalogue = founded(root);
        for number in 1..=count {
            catalogue.recover(root.sign("recovery", number, None), &root.rights("")).unwrap();
            append(&mut catalogue, [voter(number, "eu-1", true)]);
        }
        catalogue
    }

    #[test]
    fn proof_of_a_recovery_cannot_be_used_twice() {
        let root = Author::new(1);
        let mut catalogue = recovered(&root, 1);
        let again = catalogue.recover(root.sign("recovery", 1, None), &root.rights(""));
        assert!(again.unwrap_err().contains("try again"));
        assert_eq!(catalogue.recoveries(), 1);
    }

    #[test]
    fn other_signed_documents_are_no_proof() {
        let root = Author::new(1);
        for proof in [root.sign("list.txt", 1, None), root.sign("recovery", 1, Some(String::new()))] {
            let mut catalogue = founded(&root);
            assert!(catalogue.recover(proof, &root.rights("")).is_err());
            assert_eq!(catalogue.recoveries(), 0);
        }
    }

    #[test]
    fn signer_for_certain_tenants_cannot_recover_the_history() {
        let (root, alice) = (Author::new(1), Author::new(2));
        let rights = root.rights(&alice.listed("tenants = [\"recovery\"]\n"));
        let refusal = founded(&root).recover(alice.sign("recovery", 1, None), &rights).unwrap_err();
        assert!(refusal.contains("`alice` may not sign"), "{refusal}");
    }

    #[test]
    fn more_recoveries_outweigh_more_entries() {
        let root = Author::new(1);
        let (mut longer, shorter) = (recovered(&root, 1), recovered(&root, 2));
        longer.skip_to(1_000);
        assert!(shorter.since(0).is_newer_than(&longer));
        assert!(!longer.since(0).is_newer_than(&shorter));
    }

    #[test]
    fn update_must_prove_the_number_of_recoveries_that_it_claims() {
        let root = Author::new(1);
        let claims = |proven, recoveries| {
            let update = CatalogueUpdate { recoveries, ..recovered(&root, proven).since(0) };
            update.is_recovered(0, &root.rights(""))
        };
        assert_eq!(claims(2, 2), Ok(true), "a node may have missed several");
        for unproven in [claims(0, 1), claims(1, 2)] {
            assert!(unproven.unwrap_err().contains("lacks the signature"));
        }
        let foreign = recovered(&Author::new(9), 1).since(0);
        assert!(foreign.is_recovered(0, &root.rights("")).unwrap_err().contains("no signer"));
    }

    #[test]
    fn later_updates_need_not_repeat_the_proof() {
        let root = Author::new(1);
        let mut catalogue = recovered(&root, 1);
        append(&mut catalogue, [voter(8, "us-1", true)]);
        assert_eq!(catalogue.since(3).is_recovered(1, &root.rights("")), Ok(false));
    }

    #[test]
    fn former_voter_forgets_its_voters_and_holders_also_on_disk() {
        let root = Author::new(1);
        let mut former = founded(&root);
        append(&mut former, [voter(40, "lost", true), Entry::Holders(vec![node("lost")])]);
        former.take_unsaved();
        former.install(recovered(&root, 1).since(0), (&mesh(), &[root.key()]), None).unwrap();
        assert_eq!(former.voters().map(|voter| voter.id).collect::<Vec<_>>(), [1]);
        assert!(former.holders().is_empty() && former.active(&path("acme")).is_some());
        assert_eq!(former.take_unsaved().iter().filter(|(_, record)| record.is_none()).count(), 2);
    }
}
