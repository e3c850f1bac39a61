//! Selects the documents that are in force on one node, and verifies them.

use std::collections::BTreeMap;

use graticule_gossip_core::{MeshName, NodeName};

use super::catalogue::{Catalogue, DocumentRecord};
use super::document_path::DocumentPath;
use super::signature::{Contents, SignedDocument};
use super::signer_rights::{RejectedDocument, SignerRights};
use crate::policy::{Fleet, SignerKey};

/// The documents that are in force on one node, all with valid signatures.
#[derive(Debug, Clone, Default)]
pub struct DocumentsInForce {
    documents: BTreeMap<DocumentPath, SignedDocument>,
    /// The versions that are not in force because of their signatures.
    pub rejected: Vec<RejectedDocument>,
}

impl DocumentsInForce {
    /// Selects the documents of `catalogue` for `node`. A document whose signature is not accepted keeps the
    /// version in `previous`. Only signatures that are not in `previous` are computed.
    pub fn of(
        catalogue: &Catalogue,
        node: &NodeName,
        (mesh, root): (&MeshName, &[SignerKey]),
        previous: &Self,
    ) -> Self {
        let mut selection = Self::default();
        let fleet = catalogue.document(&DocumentPath::fleet());
        let rights_with = |fleet: Option<&Fleet>| SignerRights::new(mesh.clone(), root, fleet);
        let rights = rights_with(None);
        selection.add(fleet.map(|fleet| selected(catalogue, fleet, node)).as_ref(), &rights, previous);
        let rights = rights_with(selection.fleet().as_ref());
        for record in catalogue.documents().filter(|record| record.path != DocumentPath::fleet()) {
            selection.add(Some(&selected(catalogue, record, node)), &rights, previous);
        }
        selection
    }

    fn add(&mut self, versions: Option<&Selected<'_>>, rights: &SignerRights, previous: &Self) {
        let Some(Selected(Some(chosen), before)) = versions else { return };
        let (chosen, before) = (*chosen, *before);
        let last_good = previous.documents.get(&chosen.path);
        let checked =
            if last_good == Some(chosen) { rights.check_permission(chosen) } else { rights.check(chosen) };
        let accepted = match checked {
            Ok(()) => Some(chosen),
            Err(problem) => {
                // Without the last good version, the node has just started.
                let accepted = last_good.or(before.filter(|before| rights.check(before).is_ok()));
                // A removal makes no difference if there is nothing to remove.
                if accepted.is_some() || chosen.contents.is_some() {
                    self.rejected.push(RejectedDocument::new(chosen, &problem));
                }
                accepted
            }
        };
        if let Some(accepted) = accepted.filter(|accepted| accepted.contents.is_some()) {
            self.documents.insert(accepted.path.clone(), accepted.clone());
        }
    }

    /// Replaces a document by the version before it, or removes it if it is in force already or there is none.
    pub fn step_back(&mut self, path: &DocumentPath, catalogue: &Catalogue) {
        let removed = self.documents.remove(path);
        let previous = catalogue.previous(path).filter(|previous| previous.contents.is_some());
        if let Some(previous) = previous.filter(|previous| Some(*previous) != removed.as_ref()) {
            self.documents.insert(path.clone(), previous.clone());
        }
    }

    /// Returns the fleet document, if it is valid.
    pub fn fleet(&self) -> Option<Fleet> {
        self.documents.get(&DocumentPath::fleet())?.fleet()
    }

    /// Returns the contents of a document.
    pub fn contents(&self, path: &DocumentPath) -> Option<&Contents> {
        self.documents.get(path)?.contents.as_ref()
    }

    /// Returns all documents, ordered by path.
    pub fn documents(&self) -> impl Iterator<Item = &SignedDocument> {
        self.documents.values()
    }

    /// Returns whether there is no document.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty()
    }
}

/// The version of a document that is in force on a node, and the one before it.
struct Selected<'d>(Option<&'d SignedDocument>, Option<&'d SignedDocument>);

/// Returns the version of a document that is in force on `node`.
fn selected<'d>(catalogue: &Catalogue, record: &'d DocumentRecord, node: &NodeName) -> Selected<'d> {
    let candidate = record.candidate.as_ref().filter(|candidate| {
        let change = catalogue.changes().find(|change| change.index == candidate.change);
        change.is_some_and(|change| change.state.nodes().contains(node))
    });
    let candidate = candidate.map(|candidate| &candidate.revision.document);
    Selected(candidate.or(record.kept_on(node)).or(record.active.as_ref()), record.previous.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Entry;
    use crate::history::testing::{Author, GERMANY, change, founded, mesh};

    #[test]
    fn document_with_a_refused_signature_keeps_the_version_before() {
        let (root, thief) = (Author::new(1), Author::new(9));
        let mut catalogue = founded(&root);
        let in_force = |catalogue: &Catalogue, previous: &DocumentsInForce| {
            DocumentsInForce::of(catalogue, &"node".parse().unwrap(), (&mesh(), &[root.key()]), previous)
        };
        let versions = |documents: &DocumentsInForce| {
            documents.documents().map(|document| document.version).collect::<Vec<_>>()
        };
        let nothing = DocumentsInForce::default();
        let before = in_force(&catalogue, &nothing);
        let forged = change(vec![thief.revise("acme", 2, [GERMANY, GERMANY])], true);
        catalogue.apply(3, &Entry::Change(forged)).unwrap();
        for previous in [before, nothing] {
            let after = in_force(&catalogue, &previous);
            assert_eq!(versions(&after), [1, 1]);
            assert_eq!(after.rejected.iter().map(|rejected| rejected.version).collect::<Vec<_>>(), [2]);
        }
    }
}
