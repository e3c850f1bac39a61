//! Selects the documents that are in force on one node, and verifies them.

use std::collections::BTreeMap;

use graticule_gossip_core::{MeshName, NodeName};

use super::catalogue::{Catalogue, DocumentRecord};
use super::document_path::DocumentPath;
use super::signature::{Contents, SignedDocument};
use super::signer_rights::{RejectedDocument, RootSigners, SignatureProblem, SignerRights};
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
        (mesh, keys): (&MeshName, &[SignerKey]),
        previous: &Self,
    ) -> Self {
        let (root, fleet) = (RootSigners { mesh, keys }, DocumentPath::fleet());
        let versions = |record| Versions::of(record, catalogue, node, previous);
        let mut selection = Self::default();
        if let Some(versions) = catalogue.document(&fleet).and_then(versions) {
            selection.add(&versions, &root.rights(None));
        }
        let rights = root.rights(selection.fleet().as_ref());
        for versions in catalogue.documents().filter(|record| record.path != fleet).filter_map(versions) {
            selection.add(&versions, &rights);
        }
        selection
    }

    fn add(&mut self, versions: &Versions<'_>, rights: &SignerRights) {
        let Err(problem) = versions.check(rights) else { return self.insert(versions.chosen) };
        let substitute = versions.substitute(rights);
        // A removal makes no difference if there is nothing to remove.
        if substitute.is_some() || versions.chosen.contents.is_some() {
            self.rejected.push(RejectedDocument::new(versions.chosen, &problem));
        }
        if let Some(substitute) = substitute {
            self.insert(substitute);
        }
    }

    /// Puts a document into force, unless it is a removal.
    fn insert(&mut self, document: &SignedDocument) {
        if document.contents.is_some() {
            self.documents.insert(document.path.clone(), document.clone());
        }
    }

    /// Replaces a document by the version before it, or removes it if it is in force already or there is none.
    pub fn step_back(&mut self, path: &DocumentPath, catalogue: &Catalogue) {
        let removed = self.documents.remove(path);
        if let Some(previous) =
            catalogue.previous(path).filter(|previous| Some(*previous) != removed.as_ref())
        {
            self.insert(previous);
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

/// The versions of one document that a node can use.
struct Versions<'d> {
    /// The version that the history puts into force on the node.
    chosen: &'d SignedDocument,
    /// The version that the node has used so far; `None` if it has just started.
    last_good: Option<&'d SignedDocument>,
    /// The version before the active one.
    before: Option<&'d SignedDocument>,
}

impl<'d> Versions<'d> {
    fn of(
        record: &'d DocumentRecord,
        catalogue: &Catalogue,
        node: &NodeName,
        used: &'d DocumentsInForce,
    ) -> Option<Self> {
        let chosen = version_on(node, record, catalogue)?;
        Some(Self { chosen, last_good: used.documents.get(&chosen.path), before: record.previous.as_ref() })
    }

    /// Checks the chosen version. Its signature is not computed again if the node uses it already.
    fn check(&self, rights: &SignerRights) -> Result<(), SignatureProblem> {
        if self.last_good == Some(self.chosen) {
            rights.check_permission(self.chosen)
        } else {
            rights.check(self.chosen)
        }
    }

    /// Returns the version to use if the chosen one is not accepted.
    fn substitute(&self, rights: &SignerRights) -> Option<&'d SignedDocument> {
        self.last_good.or_else(|| self.before.filter(|before| rights.check(before).is_ok()))
    }
}

/// Returns the version of a document that is in force on `node`.
fn version_on<'d>(
    node: &NodeName,
    record: &'d DocumentRecord,
    catalogue: &Catalogue,
) -> Option<&'d SignedDocument> {
    let candidate = record.candidate.as_ref().filter(|candidate| {
        let change = catalogue.changes().find(|change| change.index == candidate.change);
        change.is_some_and(|change| change.state.nodes().contains(node))
    });
    let candidate = candidate.map(|candidate| &candidate.revision.document);
    candidate.or(record.kept_on(node)).or(record.active.as_ref())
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
