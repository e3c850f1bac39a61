//! Selects the documents that are in force on one node, and verifies them.

use std::collections::BTreeSet;
use std::ops::Deref;

use graticule_gossip_core::NodeName;
use graticule_node_base::signer_key::{SignedBy, SignerKey};
use graticule_node_policy::policy::Fleet;

use super::catalogue::{Catalogue, DocumentRecord};
use super::contents::Contents;
use super::document_path::DocumentPath;
use super::shared_document::SharedDocument;
use super::signature::SignedDocument;
use super::signer_networks::SignerNetworks;
use super::signer_rights::{RejectedDocument, RootSigners, SignatureProblem, SignerRights};
use super::unchecked::UncheckedDocuments;

/// The documents that are in force on one node, all with valid signatures.
#[derive(Debug, Clone, Default)]
pub struct DocumentsInForce {
    /// Ordered by path, without removals.
    documents: Vec<SharedDocument>,
    /// The removals that need no further check with the same signers, ordered by path.
    removals: Vec<SharedDocument>,
    networks: SignerNetworks,
    /// The keys of the root signers that they were checked with.
    root: Vec<SignerKey>,
    /// The versions that are not in force because of their signatures.
    pub rejected: Vec<RejectedDocument>,
    /// Whether [`step_back`](Self::step_back) has replaced or removed a document.
    pub has_stepped_back: bool,
}

impl DocumentsInForce {
    /// Selects the documents of `catalogue` for `node`. A document whose signature is not accepted keeps the
    /// version in `previous`. Only signatures that are not in `previous` are computed.
    pub fn of(catalogue: &Catalogue, node: &NodeName, root: RootSigners<'_>, previous: &Self) -> Self {
        Self::select(catalogue, node, root, previous, |_, _| false).0
    }

    /// Returns what [`of`](Self::of) returns for a node that has just started, provided that all of the unchecked
    /// documents of tenants pass their checks. It must have no effect until they have.
    pub fn presumed(
        catalogue: &Catalogue,
        node: &NodeName,
        root: RootSigners<'_>,
    ) -> (Self, UncheckedDocuments) {
        let mut unchecked = Vec::new();
        let postpone = |document: &SharedDocument, rights: &SignerRights| {
            // It is usual for a removal to outlive its signer.
            let is_postponed = document.path.is_tenant()
                && (document.contents.is_some() || rights.check_permission(document).is_ok());
            if is_postponed {
                unchecked.push(document.clone());
            }
            is_postponed
        };
        let (presumed, rights) = Self::select(catalogue, node, root, &Self::default(), postpone);
        (presumed, UncheckedDocuments::new(unchecked, rights))
    }

    /// Returns the documents in force, given that all [presumed](Self::presumed) ones but `refused` have passed.
    #[must_use]
    pub fn corrected(
        &self,
        refused: &BTreeSet<DocumentPath>,
        catalogue: &Catalogue,
        node: &NodeName,
        root: RootSigners<'_>,
    ) -> Self {
        let mut checked = self.clone();
        checked.documents.retain(|document| !refused.contains(&document.path));
        checked.removals.retain(|removal| !refused.contains(&removal.path));
        Self::of(catalogue, node, root, &checked)
    }

    /// Also returns the rights of the signers. A version that `postpone` takes is selected without a check.
    fn select(
        catalogue: &Catalogue,
        node: &NodeName,
        root: RootSigners<'_>,
        previous: &Self,
        mut postpone: impl FnMut(&SharedDocument, &SignerRights) -> bool,
    ) -> (Self, SignerRights) {
        let fleet = DocumentPath::fleet();
        let mut selection = Self { root: root.keys.to_vec(), ..Self::default() };
        let used_fleet = previous.position(fleet.as_str()).ok().map(|at| &previous.documents[at]);
        if let Some(versions) =
            catalogue.document(&fleet).and_then(|record| Versions::of(record, catalogue, node, used_fleet))
        {
            selection.add(versions, &root.rights(None));
        }
        let listed = selection.fleet();
        let rights = root.rights(listed.as_ref());
        let has_same_rights =
            previous.root == root.keys && previous.get(fleet.as_str()) == selection.get(fleet.as_str());
        let rejected: BTreeSet<_> = previous.rejected.iter().map(|rejected| &rejected.path).collect();
        selection.documents.reserve(previous.documents.len() + previous.documents.len() / 16);
        let mut used = previous.documents.iter().peekable();
        let mut removals = previous.removals.iter().peekable();
        for record in catalogue.documents().filter(|record| record.path != fleet) {
            while used.next_if(|used| used.path < record.path).is_some() {}
            let last_good = used.next_if(|used| used.path == record.path);
            while removals.next_if(|removal| removal.path < record.path).is_some() {}
            let removal = removals.next_if(|removal| removal.path == record.path);
            let Some(versions) = Versions::of(record, catalogue, node, last_good) else { continue };
            // The limits of some signers can only be checked by parsing the document.
            let is_checked = has_same_rights
                && versions.last_good.or(removal) == Some(&versions.chosen)
                && !rejected.contains(&versions.chosen.path);
            if is_checked || postpone(&versions.chosen, &rights) {
                selection.insert(versions.chosen);
            } else {
                selection.add(versions, &rights);
            }
        }
        selection.networks = previous.networks.follow(listed.as_ref(), root.keys, selection.documents());
        (selection, rights)
    }

    fn add(&mut self, versions: Versions<'_>, rights: &SignerRights) {
        let Err(problem) = versions.check(rights) else { return self.insert(versions.chosen) };
        let substitute = versions.substitute(rights);
        // A removal makes no difference if there is nothing to remove.
        if substitute.is_some() || versions.chosen.contents.is_some() {
            self.rejected.push(RejectedDocument::new(&versions.chosen, &problem));
        }
        if let Some(substitute) = substitute {
            self.insert(substitute.clone());
        }
    }

    /// Puts a document into force, unless it is a removal.
    fn insert(&mut self, document: SharedDocument) {
        if document.contents.is_none() {
            return self.removals.push(document);
        }
        if self.documents.last().is_none_or(|last| last.path < document.path) {
            return self.documents.push(document);
        }
        match self.position(document.path.as_str()) {
            Ok(at) => self.documents[at] = document,
            Err(at) => self.documents.insert(at, document),
        }
    }

    fn position(&self, path: &str) -> Result<usize, usize> {
        self.documents.binary_search_by(|document| document.path.as_str().cmp(path))
    }

    /// Returns the document with this path.
    pub fn get(&self, path: &str) -> Option<&SignedDocument> {
        self.documents.get(self.position(path).ok()?).map(Deref::deref)
    }

    /// Replaces a document by the version before it, or removes it if it is in force already or there is none.
    pub fn step_back(&mut self, path: &DocumentPath, catalogue: &Catalogue) {
        self.has_stepped_back = true;
        let removed = self.position(path.as_str()).ok().map(|at| self.documents.remove(at));
        if let Some(previous) =
            catalogue.previous(path).filter(|previous| Some(*previous) != removed.as_deref())
            && previous.contents.is_some()
        {
            self.insert(previous.clone().into());
        }
    }

    /// Returns the fleet document, if it is valid.
    pub fn fleet(&self) -> Option<Fleet> {
        self.get(DocumentPath::fleet().as_str())?.fleet()
    }

    /// Returns the contents of a document.
    pub fn contents(&self, path: &DocumentPath) -> Option<&Contents> {
        self.get(path.as_str())?.contents.as_ref()
    }

    /// Returns the signer of one of the documents; `None` for a root signer.
    pub fn signed_by(&self, document: &SignedDocument) -> Option<SignedBy> {
        self.networks.signed_by(document)
    }

    /// Returns all documents, ordered by path.
    pub fn documents(&self) -> impl Iterator<Item = &SignedDocument> {
        self.documents.iter().map(Deref::deref)
    }

    /// Returns whether there is no document.
    pub fn is_empty(&self) -> bool {
        self.documents.is_empty()
    }
}

/// The versions of one document that a node can use.
struct Versions<'d> {
    /// The version that the history puts into force on the node.
    chosen: SharedDocument,
    /// The version that the node has used so far; `None` if it has just started.
    last_good: Option<&'d SharedDocument>,
    /// The version before the active one.
    before: Option<&'d SharedDocument>,
}

impl<'d> Versions<'d> {
    fn of(
        record: &'d DocumentRecord,
        catalogue: &Catalogue,
        node: &NodeName,
        last_good: Option<&'d SharedDocument>,
    ) -> Option<Self> {
        let chosen = version_on(node, record, catalogue)?;
        Some(Self { chosen, last_good, before: record.previous.as_ref() })
    }

    /// Checks the chosen version. Its signature is not computed again if the node uses it already.
    fn check(&self, rights: &SignerRights) -> Result<(), SignatureProblem> {
        if self.last_good == Some(&self.chosen) {
            rights.check_permission(&self.chosen)
        } else {
            rights.check(&self.chosen)
        }
    }

    /// Returns the version to use if the chosen one is not accepted.
    fn substitute(&self, rights: &SignerRights) -> Option<&'d SharedDocument> {
        self.last_good.or_else(|| self.before.filter(|before| rights.check(before).is_ok()))
    }
}

/// Returns the version of a document that is in force on `node`.
fn version_on(node: &NodeName, record: &DocumentRecord, catalogue: &Catalogue) -> Option<SharedDocument> {
    let candidate = record.candidate.as_ref().filter(|candidate| {
        let change = catalogue.changes().find(|change| change.index == candidate.change);
        change.is_some_and(|change| change.state.nodes().contains(node))
    });
    let candidate = candidate.map(|candidate| &candidate.revision.document);
    let partial = candidate.or(record.kept_on(node));
    partial.map(|partial| partial.clone().into()).or_else(|| record.active.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Entry;
    use crate::history::testing::{
        Author, BOTH, GERMANY, append, change, fleet, founded, immediate, mesh, node, path, published, stage,
    };

    #[test]
    fn document_with_a_refused_signature_keeps_the_version_before() {
        let root = Author::new(1);
        let thief = Author::new(9);
        let mut catalogue = founded(&root);
        let in_force = |catalogue: &Catalogue, previous: &DocumentsInForce| {
            DocumentsInForce::of(
                catalogue,
                &"node".parse().unwrap(),
                RootSigners { mesh: &mesh(), keys: &[root.key()] },
                previous,
            )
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

    #[test]
    fn removal_is_checked_once_unless_the_signers_change() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        // Only a check can tell that this one is forged.
        append(&mut catalogue, [immediate(Author::new(9).revise("acme", 2, ["", BOTH]))]);
        let signers = RootSigners { mesh: &mesh(), keys: &[root.key()] };
        let (mut known, _) = DocumentsInForce::select(
            &catalogue,
            &node("a"),
            signers,
            &DocumentsInForce::default(),
            |_, _| true,
        );
        for _ in 0..2 {
            known = DocumentsInForce::of(&catalogue, &node("a"), signers, &known);
            assert!(known.rejected.is_empty());
        }
        append(&mut catalogue, [immediate(root.rewrite("fleet.toml", 2, |version| fleet(version, "")))]);
        assert_eq!(DocumentsInForce::of(&catalogue, &node("a"), signers, &known).rejected.len(), 1);
    }

    /// Selects the documents of a node that has just started, and whose root signer is the first author. Postponing
    /// the checks must give the same.
    fn at_start(catalogue: &Catalogue, name: &str) -> DocumentsInForce {
        let root = [Author::new(1).key()];
        let root = RootSigners { mesh: &mesh(), keys: &root };
        let checked = DocumentsInForce::of(catalogue, &node(name), root, &DocumentsInForce::default());
        let (mut presumed, unchecked) = DocumentsInForce::presumed(catalogue, &node(name), root);
        let refused: BTreeSet<_> =
            (0..unchecked.parts()).flat_map(|part| unchecked.refused_in(part)).collect();
        if !refused.is_empty() {
            presumed = presumed.corrected(&refused, catalogue, &node(name), root);
        }
        assert_eq!((&presumed.documents, &presumed.rejected), (&checked.documents, &checked.rejected));
        checked
    }

    #[test]
    fn postponed_checks_find_forged_documents_and_removals_in_every_part() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let forged = |id: &str, version, regions| {
            let mut revision = Author::new(9).revise(id, version, regions);
            revision.document.key = root.key();
            immediate(revision)
        };
        let ids: Vec<_> = (0..600).map(|number| format!("t{number:03}")).collect();
        append(&mut catalogue, ids.iter().map(|id| immediate(root.revise(id, 1, [BOTH, ""]))));
        append(
            &mut catalogue,
            [
                forged("acme", 2, ["", BOTH]),
                forged("t070", 3, [GERMANY, BOTH]),
                forged("zeta", 1, [BOTH, ""]),
            ],
        );
        let documents = at_start(&catalogue, "first");
        let rejected: Vec<_> = documents.rejected.iter().map(|rejected| rejected.path.clone()).collect();
        assert_eq!(rejected, ["acme", "t070", "zeta"].map(path));
        assert_eq!(["acme", "t070", "zeta"].map(|id| version(&documents, id)), [Some(1), Some(1), None]);
    }

    fn version(documents: &DocumentsInForce, id: &str) -> Option<u64> {
        documents.get(path(id).as_str()).map(|document| document.version)
    }

    #[test]
    fn new_signer_has_rights_only_on_nodes_that_use_the_new_fleet_document() {
        let root = Author::new(1);
        let alice = Author::new(2);
        let mut catalogue = founded(&root);
        let listing = root.rewrite("fleet.toml", 2, |version| fleet(version, &alice.listed("")));
        let by_alice = immediate(alice.revise("beta", 1, [BOTH, ""]));
        append(&mut catalogue, [published(vec![listing]), stage(3, &["first"]), by_alice]);
        let [first, other] = ["first", "other"].map(|name| at_start(&catalogue, name));
        assert_eq!((version(&first, "beta"), first.rejected.len()), (Some(1), 0));
        assert_eq!((version(&other, "beta"), other.rejected.len()), (None, 1));
    }

    #[test]
    fn removal_with_a_refused_signature_removes_nothing() {
        let root = Author::new(1);
        let unknown = Author::new(9);
        let mut catalogue = founded(&root);
        let removals = [unknown.revise("acme", 2, ["", ""]), unknown.revise("beta", 1, ["", ""])];
        append(&mut catalogue, removals.map(immediate));
        let documents = at_start(&catalogue, "first");
        assert_eq!(version(&documents, "acme"), Some(1));
        let reported: Vec<_> = documents.rejected.iter().map(|rejected| rejected.path.as_str()).collect();
        assert_eq!(reported, ["tenants/acme.toml"], "beta has never existed");
    }

    #[test]
    fn version_before_a_refused_one_needs_a_valid_signature_too() {
        let root = Author::new(1);
        let unknown = Author::new(9);
        let mut catalogue = founded(&root);
        let running = at_start(&catalogue, "first");
        append(
            &mut catalogue,
            [2, 4].map(|version| immediate(unknown.revise("acme", version, [BOTH, BOTH]))),
        );
        assert_eq!(version(&at_start(&catalogue, "first"), "acme"), None);
        let running = DocumentsInForce::of(
            &catalogue,
            &node("first"),
            RootSigners { mesh: &mesh(), keys: &[root.key()] },
            &running,
        );
        assert_eq!(version(&running, "acme"), Some(1), "a running node has its last good version");
    }

    #[test]
    fn node_with_other_root_signers_uses_no_document() {
        let documents = at_start(&founded(&Author::new(9)), "first");
        assert!(documents.is_empty() && documents.fleet().is_none());
        assert_eq!(documents.rejected.len(), 2);
    }

    #[test]
    fn document_steps_back_to_the_version_before_and_then_out_of_force() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        append(&mut catalogue, [immediate(root.revise("acme", 2, [GERMANY, BOTH]))]);
        let mut documents = at_start(&catalogue, "first");
        for expected in [Some(1), None] {
            documents.step_back(&path("acme"), &catalogue);
            assert_eq!(version(&documents, "acme"), expected);
        }
        assert!(documents.fleet().is_some());
    }

    #[test]
    fn document_that_was_added_again_steps_back_to_its_removal() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        append(
            &mut catalogue,
            [root.revise("acme", 2, ["", BOTH]), root.revise("acme", 4, [BOTH, ""])].map(immediate),
        );
        let mut documents = at_start(&catalogue, "first");
        documents.step_back(&path("acme"), &catalogue);
        assert_eq!(version(&documents, "acme"), None);
    }
}
