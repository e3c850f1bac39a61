//! Checks documents before they become part of the history.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_gossip_core::NodeName;
use graticule_node_policy::document::{
    DocumentFormat, LoadedDocuments, TenantDocument, check_fleet, check_tenant, first_conflict,
    load_with_files,
};
use graticule_node_policy::policy::Fleet;
use graticule_node_reader::diagnostics::Diagnostic;

use super::catalogue::Catalogue;
use super::document_path::{DocumentKind, DocumentPath};
use super::entry::Change;
use super::permission::permits_more;
use super::signature::SignedDocument;
use super::signer_rights::{RootSigners, SignerRights};

/// The reason why a change is not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    /// A signature is not accepted.
    #[error("{0}")]
    Signature(String),
    /// The change is invalid, or comes too late.
    #[error("{0}")]
    Invalid(String),
}

impl From<String> for ChangeRefusal {
    fn from(problem: String) -> Self {
        Self::Invalid(problem)
    }
}

/// Checks a change that is to be appended to the log: its versions, its signatures, each of its documents
/// by itself, conflicts between tenants, and whether the signers of all other documents keep their rights.
/// Returns the first problem.
pub fn check_change(
    catalogue: &Catalogue,
    root: RootSigners<'_>,
    change: &Change,
) -> Result<(), ChangeRefusal> {
    let proposal = Proposal { catalogue, change, root };
    catalogue.check(change).map_err(|rejection| rejection.to_string())?;
    proposal.check_signatures().map_err(ChangeRefusal::Signature)?;
    let fleet = proposal.check_documents()?;
    change
        .revisions
        .iter()
        .flat_map(|revision| [&revision.document, &revision.fallback])
        .try_for_each(check_identity)?;
    proposal.check_fleet_change(&fleet)?;
    proposal.check_conflicts()?;
    proposal.check_remaining_signers(&fleet)?;
    Ok(proposal.check_immediate()?)
}

/// Checks the documents with which a history begins.
pub fn check_founding(documents: &[SignedDocument], root: RootSigners<'_>) -> Result<(), String> {
    let loaded = load_all(documents)?;
    let fleet = &loaded.policy.fleet;
    let mesh = root.mesh;
    if fleet.mesh != *mesh {
        return Err(format!("the documents are of mesh `{}`, this node of `{mesh}`", fleet.mesh));
    }
    let rights = root.rights(Some(fleet));
    documents.iter().try_for_each(|signed| check_new_signature(&rights, signed))?;
    documents.iter().try_for_each(check_identity)
}

/// Checks that `node`, which reads documents up to `format`, knows all keys of these documents.
pub fn check_readable<'d>(
    documents: impl IntoIterator<Item = &'d SignedDocument>,
    node: &NodeName,
    format: DocumentFormat,
) -> Result<(), String> {
    for document in documents.into_iter().filter(|document| document.path.kind() != DocumentKind::File) {
        if let Some(key) = document.source().and_then(|source| format.unknown_key(&source)) {
            return Err(format!(
                "{}: `{node}` runs an earlier release that cannot read `{key}`, and would keep the document that it \
                 has; upgrade all nodes first, or leave the key out",
                document.path
            ));
        }
    }
    Ok(())
}

/// A change with everything that it is checked against.
struct Proposal<'a> {
    catalogue: &'a Catalogue,
    change: &'a Change,
    root: RootSigners<'a>,
}

impl Proposal<'_> {
    /// Checks all signatures with the rights from before the change.
    fn check_signatures(&self) -> Result<(), String> {
        let published = self.catalogue.active(&DocumentPath::fleet()).and_then(SignedDocument::fleet);
        let rights = self.root.rights(published.as_ref());
        let revisions = self.change.revisions.iter();
        let mut signed = revisions.flat_map(|revision| [&revision.document, &revision.fallback]);
        signed.try_for_each(|signed| check_new_signature(&rights, signed))
    }

    /// Checks each document by itself, and returns the fleet document that is in force after the change.
    fn check_documents(&self) -> Result<Fleet, String> {
        let fleet = self.resulting(&DocumentPath::fleet()).and_then(SignedDocument::source);
        let (fleet, found) = check_fleet(&fleet.ok_or("the fleet document cannot be removed")?);
        let fleet = fleet.ok_or_else(|| first_error(&found))?;
        for document in self.tenants() {
            let Some(text) = document.source() else { continue };
            let (tenant, found) = check_tenant(&text, Some(&fleet));
            let tenant = tenant.ok_or_else(|| first_error(&found))?;
            self.check_files(&tenant)?;
        }
        Ok(fleet.fleet().clone())
    }

    /// Checks that the history has the files that a document names. Nodes do not start without them.
    fn check_files(&self, tenant: &TenantDocument) -> Result<(), String> {
        let check = |key: &str, path: &str| {
            let path: DocumentPath = path.parse().map_err(|error| format!("{error}"))?;
            if self.resulting(&path).is_some_and(|file| file.contents.is_some()) {
                return Ok(());
            }
            Err(format!("{}: {key} names {path}, which is not published", tenant.file()))
        };
        tenant.authority_files().into_iter().try_for_each(|file| check("`tls.ca`", &file.path))?;
        tenant.gate_files().iter().try_for_each(|path| check("a request policy", path))
    }

    /// Checks that no node stops working because of the fleet document.
    fn check_fleet_change(&self, fleet: &Fleet) -> Result<(), String> {
        let mesh = self.root.mesh;
        let new = &fleet.mesh;
        if new != mesh {
            return Err(format!(
                "the mesh `{mesh}` cannot be renamed to `{new}`: the certificates of all nodes name it"
            ));
        }
        let mut voters = self.catalogue.voters().filter(|voter| voter.is_voter).map(|voter| &voter.node);
        let Some(node) = voters.find(|voter| fleet.revoked.contains(voter)) else { return Ok(()) };
        Err(format!("`{node}` is a voter; run `graticule voter remove {node}` before you revoke it"))
    }

    /// Checks that no two tenants claim the same, whether the rollouts in progress succeed or not. Otherwise the
    /// nodes would keep different documents, depending on which they had first.
    fn check_conflicts(&self) -> Result<(), String> {
        if !self.changes_claims() {
            return Ok(());
        }
        let Self { catalogue, change, .. } = self;
        check_claims(catalogue.all_active().chain(change.documents()))?;
        let candidates = catalogue.documents().filter_map(|record| record.candidate.as_ref());
        let candidates: Vec<_> = candidates.map(|candidate| &candidate.revision.document).collect();
        if candidates.is_empty() {
            return Ok(());
        }
        check_claims(catalogue.all_active().chain(candidates).chain(change.documents()))
    }

    /// Returns whether the change affects which requests belong to which tenant. Only then, all tenants have to
    /// be compared.
    fn changes_claims(&self) -> bool {
        let read = |document: &SignedDocument| check_tenant(&document.source()?, None).0;
        let has_same = |new: &SignedDocument| {
            let old = self.catalogue.active(&new.path).and_then(read);
            old.zip(read(new)).is_some_and(|(old, new)| old.has_claims_of(&new))
        };
        !self.tenants().all(|new| new.contents.is_none() || has_same(new))
    }

    /// Checks that the signers of the documents that stay in force keep their rights under `fleet`.
    fn check_remaining_signers(&self, fleet: &Fleet) -> Result<(), String> {
        let rights = self.root.rights(Some(fleet));
        for active in self.catalogue.all_active().filter(|active| self.changed(&active.path).is_none()) {
            rights.check_permission(active).map_err(|problem| {
                let advice = problem.advice();
                format!("{} would no longer be valid: {problem}; {advice}", active.path)
            })?;
        }
        self.check_remaining_removals(&rights)
    }

    /// Checks that no removal becomes invalid under the new `rights`. Nodes would return to the version before it.
    fn check_remaining_removals(&self, rights: &SignerRights) -> Result<(), String> {
        if self.changed(&DocumentPath::fleet()).is_none() {
            return Ok(());
        }
        let published = self.catalogue.active(&DocumentPath::fleet()).and_then(SignedDocument::fleet);
        let former_rights = self.root.rights(published.as_ref());
        let removals = self.catalogue.versions().filter_map(|versions| versions.active);
        for removal in
            removals.filter(|active| active.contents.is_none() && self.changed(&active.path).is_none())
        {
            if let (Ok(()), Err(problem)) =
                (former_rights.check_permission(removal), rights.check_permission(removal))
            {
                let advice =
                    "keep the signer with `retired = true`, or run `graticule apply` with --sign-again";
                return Err(format!(
                    "the removal of {} would no longer be valid: {problem}; {advice}",
                    removal.path
                ));
            }
        }
        Ok(())
    }

    /// Checks that a change without a staged rollout permits nothing new.
    fn check_immediate(&self) -> Result<(), String> {
        if self.change.immediate && permits_more(self.catalogue, &self.change.revisions) {
            let problem = "the documents permit something new or replace a halted change";
            return Err(format!("{problem}, so they need a staged rollout"));
        }
        Ok(())
    }

    /// Returns the version of a document that is in force after the change. It can be a removal.
    fn resulting(&self, path: &DocumentPath) -> Option<&SignedDocument> {
        self.changed(path).or_else(|| self.catalogue.active(path))
    }

    fn changed(&self, path: &DocumentPath) -> Option<&SignedDocument> {
        self.change.documents().find(|new| new.path == *path)
    }

    fn tenants(&self) -> impl Iterator<Item = &SignedDocument> {
        self.change.documents().filter(|new| new.path.is_tenant())
    }
}

fn check_new_signature(rights: &SignerRights, signed: &SignedDocument) -> Result<(), String> {
    rights.check_new(signed).map_err(|problem| format!("{}: {problem}", signed.path))
}

/// Checks that the text of a document names the tenant and the version that were signed. Texts that cannot be read
/// are left to other checks: a version to return to may be one that the fleet has outgrown.
fn check_identity(signed: &SignedDocument) -> Result<(), String> {
    let written = match signed.path.kind() {
        DocumentKind::Fleet => signed.fleet().map(|fleet| (DocumentPath::fleet(), fleet.version.0)),
        DocumentKind::Tenant(_) => {
            let tenant = signed.source().and_then(|source| check_tenant(&source, None).0);
            tenant.map(|tenant| (DocumentPath::tenant(tenant.id()), tenant.version().0))
        }
        DocumentKind::File => None,
    };
    match written.filter(|(path, version)| *path != signed.path || *version != signed.version) {
        None => Ok(()),
        Some((path, version)) => Err(format!(
            "{} contains another tenant or version: it is signed as version {}, but the text is {path} in version {version}",
            signed.path, signed.version
        )),
    }
}

/// Returns the first conflict between tenants. Later documents replace earlier ones with the same path.
fn check_claims<'d>(documents: impl Iterator<Item = &'d SignedDocument>) -> Result<(), String> {
    let documents: BTreeMap<_, _> = documents.map(|document| (&document.path, document)).collect();
    let tenants = documents.values().filter(|document| document.path.is_tenant());
    let tenants: Vec<_> = tenants.filter_map(|document| document.source()).collect();
    let fleet = documents.get(&DocumentPath::fleet()).and_then(|fleet| fleet.source());
    let conflict = fleet.and_then(|fleet| first_conflict(&fleet, &tenants));
    conflict.map_or(Ok(()), |conflict| Err(conflict.to_string()))
}

/// Loads a complete set of documents, with the files that they name.
fn load_all(documents: &[SignedDocument]) -> Result<LoadedDocuments, String> {
    let sources = |is_selected: fn(&DocumentPath) -> bool| {
        let selected = documents.iter().filter(move |document| is_selected(&document.path));
        selected.filter_map(SignedDocument::source).collect::<Vec<_>>()
    };
    let fleet = sources(|path| *path == DocumentPath::fleet());
    let [fleet] = fleet.as_slice() else { return Err("expected one fleet document".to_owned()) };
    let files: BTreeMap<_, _> = documents.iter().filter_map(SignedDocument::file).collect();
    load_with_files(fleet, &sources(DocumentPath::is_tenant), Arc::new(files))
        .map_err(|found| first_error(&found))
}

fn first_error(found: &[Diagnostic]) -> String {
    found.iter().find(|diagnostic| diagnostic.is_error()).map_or_else(String::new, ToString::to_string)
}

#[cfg(test)]
mod tests;
