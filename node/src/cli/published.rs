//! The documents that the fleet has published, and the revisions that change them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use graticule_gossip_core::MeshName;
use graticule_node_api::client;
use graticule_node_api::history::{HistoryDocument, NewRevision};
use graticule_node_core::document::{LoadedDocuments, Source, check_tenant, load_with_files, with_version};
use graticule_node_core::history::{DocumentKind, DocumentPath};
use graticule_node_core::policy::TenantId;

use super::Failure;
use super::client::{Caller, call_as};
use super::local_documents::LocalDocuments;
use super::output::print_error;
use super::signing::DocumentSigner;
use crate::history::signing_key::SigningKey;

/// The documents that the fleet has published.
#[derive(Debug)]
pub(super) struct PublishedDocuments {
    mesh: MeshName,
    by_path: BTreeMap<DocumentPath, HistoryDocument>,
    /// The paths and versions of documents whose rollout was halted.
    halted: Vec<(String, u64)>,
}

/// A document that differs.
#[derive(Debug)]
pub(super) struct Difference {
    path: DocumentPath,
    /// The new text; `None` if the document is to be removed.
    text: Option<String>,
}

impl PublishedDocuments {
    /// Gets the documents from the admin API.
    pub(super) async fn get(admin: Caller<'_>) -> Result<Self, Failure> {
        let history = call_as(admin, &client::history()).await?;
        if history.index == 0 {
            let advice = "begin one with `graticule history found DIR`";
            return Err(Failure::Failed(format!("the fleet has no history of documents; {advice}")));
        }
        let odd = |error: &dyn std::fmt::Display| Failure::with_cause("unexpected response", error);
        let mesh = history.mesh.parse().map_err(|error| odd(&error))?;
        let documents = call_as(admin, &client::history_documents()).await?;
        let by_path = documents.into_iter().map(|document| Ok((document.path.parse()?, document)));
        let by_path: Result<_, graticule_node_core::history::DocumentPathError> = by_path.collect();
        let halted = history.changes.into_iter().filter(|change| change.state == "halted");
        let halted = halted.flat_map(|change| change.documents);
        let halted = halted.map(|document| (document.path, document.version)).collect();
        Ok(Self { mesh, by_path: by_path.map_err(|error| odd(&error))?, halted })
    }

    /// Returns the documents in force as files.
    pub(super) fn files(&self) -> Vec<(String, String)> {
        let file = |(path, document): (&DocumentPath, &HistoryDocument)| {
            Some((path.to_string(), document.text.clone()?))
        };
        self.by_path.iter().filter_map(file).collect()
    }

    /// Returns the documents in force.
    pub(super) fn load(&self) -> Result<LoadedDocuments, Failure> {
        let source = |(path, document): (&DocumentPath, &HistoryDocument)| {
            Some(Source::new(path.as_str(), document.text.clone()?))
        };
        let fleet = DocumentPath::fleet();
        let tenants = self.by_path.iter().filter(|(path, _)| matches!(path.kind(), DocumentKind::Tenant(_)));
        let tenants: Vec<_> = tenants.filter_map(source).collect();
        let fleet = self.by_path.get_key_value(&fleet).and_then(source);
        let fleet =
            fleet.ok_or_else(|| Failure::Failed("the fleet has published no fleet document".to_owned()))?;
        let files: BTreeMap<_, Bytes> =
            self.files().into_iter().map(|(path, text)| (path, text.into())).collect();
        load_with_files(&fleet, &tenants, Arc::new(files)).map_err(|found| {
            found.iter().for_each(print_error);
            Failure::Failed(
                "the published documents cannot be read by this version; use a newer one".to_owned(),
            )
        })
    }

    /// Returns the documents that differ from those of a directory, ignoring their versions.
    pub(super) fn differences(&self, local: &LocalDocuments) -> Vec<Difference> {
        let in_force =
            self.by_path.iter().filter(|(_, document)| document.text.is_some()).map(|(path, _)| path);
        let paths: BTreeSet<_> = local.texts.keys().chain(in_force).collect();
        let differing = paths.into_iter().filter(|path| self.differs(path, local.texts.get(*path)));
        differing
            .map(|path| Difference { path: path.clone(), text: local.texts.get(path).cloned() })
            .collect()
    }

    /// Returns whether the document at `path` has to be published to get the text `new`.
    fn differs(&self, path: &DocumentPath, new: Option<&String>) -> bool {
        let old =
            self.by_path.get(path).and_then(|document| Some((document.version, document.text.as_ref()?)));
        match (old, new) {
            // The nodes have different versions, so it has to be published again.
            _ if self.is_halted(path) => true,
            (Some((version, old)), Some(new)) => in_version(path, new, version).as_ref() != Some(old),
            (old, new) => old.is_some() || new.is_some(),
        }
    }

    /// Returns documents that are in force but signed with another key, without those that change anyway.
    pub(super) fn signed_by_others(&self, key: &SigningKey, changing: &[Difference]) -> Vec<Difference> {
        let own = key.public().to_string();
        let is_other = |(path, document): &(&DocumentPath, &HistoryDocument)| {
            document.key != own && document.text.is_some() && changing.iter().all(|new| new.path != **path)
        };
        let equal = |(path, document): (&DocumentPath, &HistoryDocument)| Difference {
            path: path.clone(),
            text: document.text.clone(),
        };
        self.by_path.iter().filter(is_other).map(equal).collect()
    }

    /// Checks that the documents belong to this fleet.
    pub(super) fn check_mesh(&self, local: &LocalDocuments) -> Result<(), Failure> {
        let (mesh, new) = (&self.mesh, &local.loaded.policy.fleet.mesh);
        if mesh == new {
            return Ok(());
        }
        let why = "it cannot be renamed, because the certificates of all nodes name it";
        Err(Failure::Failed(format!("the documents are of mesh `{new}`, the fleet is `{mesh}`; {why}")))
    }

    /// Returns whether a halted change is still in force on some nodes.
    fn is_halted(&self, path: &DocumentPath) -> bool {
        let latest = self.by_path.get(path).map(|document| document.latest);
        self.halted.iter().any(|(halted, version)| halted == path.as_str() && latest == Some(version + 1))
    }

    /// Returns the differences that bring back the text before the last change of a tenant's document, and
    /// the files that it names, if they were removed since.
    pub(super) fn rollback(&self, tenant: &TenantId) -> Result<Vec<Difference>, Failure> {
        let path = DocumentPath::tenant(tenant);
        let document = self.by_path.get(&path);
        let document = document.ok_or_else(|| Failure::Failed(format!("{path} was never published")))?;
        // A halted change is in force on some nodes only, so the others have the text before it.
        let text = if self.is_halted(&path) { &document.text } else { &document.previous };
        let text = text.clone().ok_or_else(|| Failure::Failed(format!("{path} has no earlier version")))?;
        let (before, _) = check_tenant(&Source::new(path.as_str(), text.clone()), None);
        let authorities = before.iter().flat_map(|before| before.authority_files()).map(|file| file.path);
        let named = authorities.chain(before.iter().flat_map(|before| before.gate_files()).cloned());
        let removed = named.filter_map(|file| {
            let (path, known) = self.by_path.get_key_value(&file.parse::<DocumentPath>().ok()?)?;
            known.text.is_none().then(|| (path.clone(), known.previous.clone()))
        });
        let texts: BTreeMap<_, _> = removed.chain([(path, Some(text))]).collect();
        Ok(texts.into_iter().map(|(path, text)| Difference { path, text }).collect())
    }

    /// Returns the signed revisions that publish `differences`.
    pub(super) fn revisions(
        &self,
        key: &SigningKey,
        differences: &[Difference],
    ) -> Result<Vec<NewRevision>, Failure> {
        let signer = DocumentSigner { key, mesh: &self.mesh };
        differences.iter().map(|difference| self.revision(&signer, difference)).collect()
    }

    /// Signs the next version of a document, and the one after it with the current text.
    fn revision(&self, signer: &DocumentSigner<'_>, difference: &Difference) -> Result<NewRevision, Failure> {
        let Difference { path, text } = difference;
        let known = self.by_path.get(path);
        let next = known.map_or(0, |known| known.latest) + 1;
        let in_version =
            |text: Option<&String>, version| text.and_then(|text| in_version(path, text, version));
        let (new, old) = (in_version(text.as_ref(), next), known.and_then(|known| known.text.as_ref()));
        let old = in_version(old, next + 1);
        Ok(NewRevision {
            document: signer.sign(path, next, new)?,
            fallback: signer.sign(path, next + 1, old)?,
        })
    }
}

/// Returns the text of a document with another version. Files that are not documents have none.
fn in_version(path: &DocumentPath, text: &str, version: u64) -> Option<String> {
    if path.kind() == DocumentKind::File {
        return Some(text.to_owned());
    }
    with_version(&Source::new(path.as_str(), text), version).ok()
}

#[cfg(test)]
mod tests;
