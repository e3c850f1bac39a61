//! Checks documents before they become part of the history.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_gossip_core::MeshName;

use super::catalogue::Catalogue;
use super::document_path::{DocumentKind, DocumentPath};
use super::entry::Change;
use super::permission::permits_more;
use super::signature::SignedDocument;
use super::signer_rights::SignerRights;
use crate::document::{
    Diagnostic, TenantDocument, check_fleet, check_tenant, first_conflict, load_with_files,
};
use crate::policy::{Fleet, SignerKey};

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
    (mesh, root): (&MeshName, &[SignerKey]),
    change: &Change,
) -> Result<(), ChangeRefusal> {
    catalogue.check(change).map_err(|rejection| rejection.to_string())?;
    let published = catalogue.active(&DocumentPath::fleet()).and_then(SignedDocument::fleet);
    let rights = SignerRights::new(mesh.clone(), root, published.as_ref());
    for signed in change.revisions.iter().flat_map(|revision| [&revision.document, &revision.fallback]) {
        rights
            .check_new(signed)
            .map_err(|problem| ChangeRefusal::Signature(format!("{}: {problem}", signed.path)))?;
    }
    let fleet = check_documents(catalogue, change)?;
    check_fleet_change(catalogue, mesh, &fleet)?;
    if changes_claims(catalogue, change) {
        check_conflicts(catalogue, change)?;
    }
    let rights = SignerRights::new(mesh.clone(), root, Some(&fleet));
    let is_changed = |path: &DocumentPath| change.revisions.iter().any(|new| new.document.path == *path);
    for active in catalogue.all_active().filter(|active| !is_changed(&active.path)) {
        rights.check_permission(active).map_err(|problem| {
            let advice = "keep the signer with `retired = true`, or publish the document again";
            format!("{} would no longer be valid: {problem}; {advice}", active.path)
        })?;
    }
    if change.immediate && permits_more(catalogue, &change.revisions) {
        return Err(
            "the documents permit something new or replace a halted change, so they need a staged rollout"
                .to_owned()
                .into(),
        );
    }
    Ok(())
}

/// Checks each document by itself, and returns the fleet document that is in force after the change.
fn check_documents(catalogue: &Catalogue, change: &Change) -> Result<Fleet, String> {
    let new = || change.revisions.iter().map(|revision| &revision.document);
    let fleet = new().find(|new| new.path == DocumentPath::fleet());
    let fleet = fleet.or_else(|| catalogue.active(&DocumentPath::fleet()));
    let fleet = fleet.and_then(SignedDocument::source).ok_or("the fleet document cannot be removed")?;
    let (fleet, found) = check_fleet(&fleet);
    let fleet = fleet.ok_or_else(|| first_error(&found))?;
    for document in new().filter(|document| matches!(document.path.kind(), DocumentKind::Tenant(_))) {
        let Some(text) = document.source() else { continue };
        let (tenant, found) = check_tenant(&text, Some(&fleet));
        let tenant = tenant.ok_or_else(|| first_error(&found))?;
        if DocumentPath::tenant(tenant.id()) != document.path || tenant.version().0 != document.version {
            return Err(format!("{} contains another tenant or version", document.path));
        }
        check_files(catalogue, change, &tenant)?;
    }
    Ok(fleet.fleet().clone())
}

/// Checks that no node stops working because of the fleet document.
fn check_fleet_change(catalogue: &Catalogue, mesh: &MeshName, fleet: &Fleet) -> Result<(), String> {
    if fleet.mesh != *mesh {
        let new = &fleet.mesh;
        return Err(format!(
            "the mesh `{mesh}` cannot be renamed to `{new}`: the certificates of all nodes name it"
        ));
    }
    let voters = catalogue.voters().filter(|voter| voter.is_voter).map(|voter| &voter.node);
    match { voters }.find(|voter| fleet.revoked.contains(voter)) {
        Some(node) => {
            Err(format!("`{node}` is a voter; run `graticule voter remove {node}` before you revoke it"))
        }
        None => Ok(()),
    }
}

/// Returns whether a change affects which requests belong to which tenant. Only then, all tenants have to be
/// compared.
fn changes_claims(catalogue: &Catalogue, change: &Change) -> bool {
    let read = |document: &SignedDocument| check_tenant(&document.source()?, None).0;
    let has_same = |new: &SignedDocument| {
        let old = catalogue.active(&new.path).and_then(read);
        old.zip(read(new)).is_some_and(|(old, new)| old.has_claims_of(&new))
    };
    let new = change.revisions.iter().map(|revision| &revision.document);
    let mut tenants = new.filter(|new| matches!(new.path.kind(), DocumentKind::Tenant(_)));
    !tenants.all(|new| new.contents.is_none() || has_same(new))
}

/// Checks that the history has the files that a document names. Nodes do not start without them.
fn check_files(catalogue: &Catalogue, change: &Change, tenant: &TenantDocument) -> Result<(), String> {
    let authorities = tenant.authority_files().into_iter().map(|file| ("`tls.ca`", file.path));
    for (key, path) in
        authorities.chain(tenant.gate_files().iter().map(|path| ("a request policy", path.clone())))
    {
        let path: DocumentPath = path.parse().map_err(|error| format!("{error}"))?;
        let new = change.revisions.iter().map(|revision| &revision.document).find(|new| new.path == path);
        let is_known =
            new.map_or_else(|| catalogue.active(&path).is_some(), |changed| changed.contents.is_some());
        if !is_known {
            return Err(format!("{}: {key} names {path}, which is not published", tenant.file()));
        }
    }
    Ok(())
}

/// Checks that no two tenants claim the same, whether the rollouts in progress succeed or not. Otherwise the
/// nodes would keep different documents, depending on which they had first.
fn check_conflicts(catalogue: &Catalogue, change: &Change) -> Result<(), String> {
    let changed = || change.revisions.iter().map(|revision| &revision.document);
    check_claims(catalogue.all_active().chain(changed()))?;
    let candidates = catalogue.documents().filter_map(|record| record.candidate.as_ref());
    let candidates: Vec<_> = candidates.map(|candidate| &candidate.revision.document).collect();
    if candidates.is_empty() {
        return Ok(());
    }
    check_claims(catalogue.all_active().chain(candidates).chain(changed()))
}

/// Returns the first conflict between tenants. Later documents replace earlier ones with the same path.
fn check_claims<'d>(documents: impl Iterator<Item = &'d SignedDocument>) -> Result<(), String> {
    let documents: BTreeMap<_, _> = documents.map(|document| (&document.path, document)).collect();
    let tenants =
        documents.values().filter(|document| matches!(document.path.kind(), DocumentKind::Tenant(_)));
    let tenants: Vec<_> = tenants.filter_map(|document| document.source()).collect();
    let fleet = documents.get(&DocumentPath::fleet()).and_then(|fleet| fleet.source());
    let conflict = fleet.and_then(|fleet| first_conflict(&fleet, &tenants));
    conflict.map_or(Ok(()), |conflict| Err(conflict.to_string()))
}

/// Checks the documents with which a history begins.
pub fn check_founding(
    documents: &[SignedDocument],
    (mesh, root): (&MeshName, &[SignerKey]),
) -> Result<(), String> {
    let sources = |is_wanted: fn(&DocumentKind) -> bool| {
        let wanted = documents.iter().filter(move |document| is_wanted(&document.path.kind()));
        wanted.filter_map(SignedDocument::source).collect::<Vec<_>>()
    };
    let fleet = sources(|kind| *kind == DocumentKind::Fleet);
    let [fleet] = fleet.as_slice() else { return Err("expected one fleet document".to_owned()) };
    let tenants = sources(|kind| matches!(kind, DocumentKind::Tenant(_)));
    let files = documents.iter().filter_map(|file| Some((file.path.to_string(), file.contents.clone()?.0)));
    let loaded = load_with_files(fleet, &tenants, Arc::new(files.collect::<BTreeMap<_, _>>()))
        .map_err(|found| first_error(&found))?;
    if loaded.policy.fleet.mesh != *mesh {
        return Err(format!(
            "the documents are of mesh `{}`, this node of `{mesh}`",
            loaded.policy.fleet.mesh
        ));
    }
    let rights = SignerRights::new(mesh.clone(), root, Some(&loaded.policy.fleet));
    documents.iter().try_for_each(|signed| {
        rights.check_new(signed).map_err(|problem| format!("{}: {problem}", signed.path))
    })
}

fn first_error(found: &[Diagnostic]) -> String {
    found.iter().find(|diagnostic| diagnostic.is_error()).map_or_else(String::new, ToString::to_string)
}

#[cfg(test)]
mod tests;
