//! The documents that the fleet has published, and the revisions that change them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use graticule_gossip_core::MeshName;
use graticule_node_api::client;
use graticule_node_api::history::{History, HistoryDocument, NewRevision, PartialVersion};
use graticule_node_consensus::history::{Catalogue, Contents, DocumentKind, DocumentPath};
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_policy::document::{
    DocumentCache, LoadedDocuments, check_fleet, check_plan, check_tenant, load_cached, with_life,
    with_version, without_life, written_life,
};
use graticule_node_policy::policy::{Life, TenantId};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;
use rand::Rng;

use super::Failure;
use super::client::{Caller, call_as};
use super::local_documents::LocalDocuments;
use super::output::print_error;
use super::signing::DocumentSigner;

mod revocations;
mod rollback;
mod signers;

pub(super) use rollback::Rollback;

/// The documents that the fleet has published.
#[derive(Debug, Clone)]
pub(super) struct PublishedDocuments {
    /// The history, just before the documents were read.
    pub(super) history: History,
    mesh: MeshName,
    by_path: BTreeMap<DocumentPath, HistoryDocument>,
    /// The paths and versions of documents whose rollout was halted.
    halted: Vec<(String, u64)>,
}

/// A document that differs.
#[derive(Debug, Clone)]
pub(super) struct Difference {
    pub(super) path: DocumentPath,
    /// The new text; `None` if the document is to be removed.
    pub(super) text: Option<String>,
}

/// The rollout of a document.
#[derive(Debug, Clone, Copy)]
pub(super) struct Rolling<'p> {
    pub(super) change: u64,
    /// What it brings.
    pub(super) version: &'p PartialVersion,
}

impl PublishedDocuments {
    /// Gets the documents that the called node has.
    pub(super) async fn get(admin: Caller<'_>) -> Result<Self, Failure> {
        Self::of(admin, call_as(admin, &client::history()).await?).await
    }

    /// Gets the documents once the leader has confirmed that the called node lacks no change.
    pub(super) async fn get_confirmed(admin: Caller<'_>) -> Result<Self, Failure> {
        match call_as(admin, &client::confirmed_history()).await {
            Ok(history) => Self::of(admin, history).await,
            Err(failure) => {
                call_as(admin, &client::history())
                    .await
                    .iter()
                    .flat_map(conflict_notes)
                    .for_each(print_error);
                Err(failure)
            }
        }
    }

    /// Gets confirmed documents if possible. Otherwise, their history has no leader.
    pub(super) async fn get_latest(admin: Caller<'_>) -> Result<Self, Failure> {
        let mut history = call_as(admin, &client::history()).await?;
        if history.leader.take().is_some() {
            if let Ok(confirmed) = call_as(admin, &client::confirmed_history()).await {
                history = confirmed;
            } else {
                // A node that is no voter names the leader of others, whether or not it can reach it.
                let now = call_as(admin, &client::history()).await?;
                history.unreachable_leader = now.leader.or(now.unreachable_leader);
            }
        }
        if !history.confirmed && history.index > 0 {
            print_error(match &history.unreachable_leader {
                Some(leader) => {
                    format!("warning: the called node cannot reach the leader {leader}, and may lack changes")
                }
                None => "warning: the history has no leader, so the called node may lack changes".to_owned(),
            });
        }
        Self::of(admin, history).await
    }

    async fn of(admin: Caller<'_>, history: History) -> Result<Self, Failure> {
        if history.index == 0 {
            let advice = "begin one with `graticule history init DIR`";
            return Err(Failure::Failed(format!("the fleet has no history of documents; {advice}")));
        }
        Self::new(history, call_as(admin, &client::history_documents()).await?)
    }

    fn new(history: History, documents: Vec<HistoryDocument>) -> Result<Self, Failure> {
        let odd = |error: &dyn std::fmt::Display| Failure::with_cause("unexpected response", error);
        let parse = |path: &str| path.parse::<DocumentPath>().map_err(|error| odd(&error));
        let halted = history.changes.iter().filter(|change| change.state == "halted");
        let by_path = documents.into_iter().map(|document| Ok((parse(&document.path)?, document)));
        Ok(Self {
            mesh: history.mesh.parse().map_err(|error| odd(&error))?,
            by_path: by_path.collect::<Result<_, Failure>>()?,
            halted: halted
                .flat_map(|change| &change.documents)
                .map(|document| (document.path.clone(), document.version))
                .collect(),
            history,
        })
    }

    /// Returns the paths of all documents that were ever published.
    pub(super) fn paths(&self) -> impl Iterator<Item = &DocumentPath> {
        self.by_path.keys()
    }

    /// Returns the text that is in force where no rollout applies.
    pub(super) fn text(&self, path: &DocumentPath) -> Option<&str> {
        self.by_path.get(path)?.text.as_deref()
    }

    /// Returns the text before the one in force. For a removed document, that is its last text, unless it was erased.
    pub(super) fn previous(&self, path: &DocumentPath) -> Option<&str> {
        self.by_path.get(path)?.previous.as_deref()
    }

    /// Returns whether a document has or may have had a text on all nodes.
    pub(super) fn was_published(&self, path: &DocumentPath) -> bool {
        // Version 2 without any text is what remains of a first change that was rolled back.
        let has_text = self.text(path).or(self.previous(path)).is_some();
        has_text || self.by_path.get(path).is_some_and(|document| document.version > 2)
    }

    /// Returns whether a text is that of an erased tenant. One that names no life may be the first tenant's.
    pub(super) fn is_erased(&self, path: &DocumentPath, text: &str) -> bool {
        let mut erased = self.by_path.get(path).into_iter().flat_map(|document| &document.erased_lives);
        erased.any(|name| *name == written_life(text).unwrap_or_default().to_string())
    }

    /// Returns the versions of a document that are in force on some nodes only.
    pub(super) fn partial(&self, path: &DocumentPath) -> &[PartialVersion] {
        self.by_path.get(path).map_or(&[], |document| &document.partial)
    }

    pub(super) fn rolling(&self, path: &DocumentPath) -> Option<Rolling<'_>> {
        self.partial(path).iter().find_map(|version| Some(Rolling { change: version.rolling?, version }))
    }

    /// Returns whether all nodes are to use the same version of a document.
    pub(super) fn is_settled(&self, path: &DocumentPath) -> bool {
        self.rolling(path).is_none() && !self.is_halted(path)
    }

    /// Returns the paths of the files that any version of a tenant's document in force names.
    pub(super) fn named_files(&self, path: &DocumentPath) -> Vec<String> {
        let texts =
            self.partial(path).iter().filter_map(|version| version.text.as_deref()).chain(self.text(path));
        texts.flat_map(|text| named_files(path, text)).collect()
    }

    /// Returns the tenants that are in force, and that `differences` remove.
    pub(super) fn removed_tenants(&self, differences: &[Difference]) -> Vec<TenantId> {
        let removed = differences.iter().filter(|new| new.text.is_none() && self.text(&new.path).is_some());
        removed
            .filter_map(|new| if let DocumentKind::Tenant(id) = new.path.kind() { Some(id) } else { None })
            .collect()
    }

    /// Returns the documents in force as files.
    pub(super) fn files(&self) -> Vec<(String, Bytes)> {
        let file = |(path, document): (&DocumentPath, &HistoryDocument)| {
            Some((path.to_string(), Contents::from_text(document.text.clone()?).0))
        };
        self.by_path.iter().filter_map(file).collect()
    }

    /// Returns the documents in force.
    pub(super) fn load(&self) -> Result<LoadedDocuments, Failure> {
        self.load_into(&mut DocumentCache::default())
    }

    /// Like [`Self::load`], and keeps the parsed documents in `cache`.
    pub(super) fn load_into(&self, cache: &mut DocumentCache) -> Result<LoadedDocuments, Failure> {
        self.load_reusing([], cache).map_err(|found| {
            found.iter().for_each(print_error);
            Failure::Failed(
                "the published documents cannot be read by this version; use a newer one".to_owned(),
            )
        })
    }

    /// Returns the documents that are in force after `differences`, or their errors.
    pub(super) fn load_with<'d>(
        &self,
        differences: impl IntoIterator<Item = &'d Difference>,
    ) -> Result<LoadedDocuments, Vec<Diagnostic>> {
        self.load_reusing(differences, &mut DocumentCache::default())
    }

    /// Like [`Self::load_with`], but parses only the tenants that differ from those in `cache`.
    pub(super) fn load_reusing<'d>(
        &self,
        differences: impl IntoIterator<Item = &'d Difference>,
        cache: &mut DocumentCache,
    ) -> Result<LoadedDocuments, Vec<Diagnostic>> {
        let mut texts: BTreeMap<_, _> =
            self.by_path.iter().map(|(path, document)| (path, &document.text)).collect();
        for Difference { path, text } in differences {
            texts.insert(path, text);
        }
        let mut fleet = Source::unreadable(DocumentPath::fleet().as_str(), "the fleet has published none");
        let mut tenants = Vec::new();
        let mut files = BTreeMap::new();
        for (path, text) in texts.into_iter().filter_map(|(path, text)| Some((path, text.clone()?))) {
            match path.kind() {
                DocumentKind::Fleet => fleet = Source::new(path.as_str(), text),
                DocumentKind::Tenant(_) | DocumentKind::Plan(_) => {
                    tenants.push(Source::new(path.as_str(), text));
                }
                DocumentKind::File => drop(files.insert(path.to_string(), Contents::from_text(text).0)),
            }
        }
        cache.set_file_reader(Arc::new(files));
        load_cached(&fleet, &tenants, cache)
    }

    /// Returns the documents that differ from those of a directory, ignoring their versions.
    pub(super) fn differences(&self, local: &LocalDocuments) -> Vec<Difference> {
        let paths: BTreeSet<_> = local.texts.keys().chain(self.by_path.keys()).collect();
        let differing =
            paths.into_iter().filter(|path| self.differs(path, local.texts.get(*path).map(String::as_str)));
        differing
            .map(|path| Difference { path: path.clone(), text: local.texts.get(path).cloned() })
            .collect()
    }

    /// Returns whether the document at `path` has to be published to get the text `new`.
    pub(super) fn differs(&self, path: &DocumentPath, new: Option<&str>) -> bool {
        // After a halted change, the nodes have different versions.
        self.is_halted(path) || !is_same_text(path, self.text(path), new)
    }

    /// Checks that the documents belong to this fleet.
    pub(super) fn check_mesh(&self, new: &MeshName) -> Result<(), Failure> {
        let mesh = &self.mesh;
        if mesh == new {
            return Ok(());
        }
        let why = "it cannot be renamed, because the certificates of all nodes name it";
        Err(Failure::Failed(format!("the documents are of mesh `{new}`, the fleet is `{mesh}`; {why}")))
    }

    /// Returns whether a halted change is still in force on some nodes.
    fn is_halted(&self, path: &DocumentPath) -> bool {
        let latest = self.by_path.get(path).map(|document| document.latest);
        self.partial(path).iter().any(|version| version.rolling.is_none())
            || self
                .halted
                .iter()
                .any(|(halted, version)| halted == path.as_str() && latest == Some(version + 1))
    }

    /// Returns the signed revisions that publish `differences`. Warns if the new signatures lift a limit.
    pub(super) fn revisions(
        &self,
        key: &SigningKey,
        differences: &[Difference],
    ) -> Result<Vec<NewRevision>, Failure> {
        self.warning_on_lifted_networks(key, differences).iter().for_each(print_error);
        let signer = DocumentSigner { key, mesh: &self.mesh };
        differences.iter().map(|difference| self.revision(&signer, difference)).collect()
    }

    /// Returns the life that is to be added to a tenant's text: that of the tenant which it continues, or a new one if
    /// another tenant may have had its id.
    fn life_of(&self, path: &DocumentPath, text: &str) -> Option<Life> {
        if self.is_successor(path, text) {
            let name = if self.by_path.contains_key(path) { Life::from_number } else { Life::presumed_first };
            return Some(name(World::system().random.generator().next_u64()));
        }
        let is_unnamed = matches!(path.kind(), DocumentKind::Tenant(_)) && written_life(text).is_none();
        if is_unnamed { written_life(self.continued_text(path, text)?) } else { None }
    }

    /// Returns the text of the tenant that `text` changes, or brings back unchanged.
    fn continued_text(&self, path: &DocumentPath, text: &str) -> Option<&str> {
        let known = self.by_path.get(path)?;
        let partial = known.partial.iter().find_map(|version| version.text.as_deref());
        let plain = |text: &str| without_version(path, text).replace("\r\n", "\n");
        let restored = || known.previous.as_deref().filter(|previous| plain(previous) == plain(text));
        known.text.as_deref().or(partial).or_else(restored)
    }

    fn is_successor(&self, path: &DocumentPath, text: &str) -> bool {
        let is_rebuilt = self.history.index >= Catalogue::REBUILT_INDEX_MIN;
        matches!(path.kind(), DocumentKind::Tenant(_))
            && written_life(text).is_none()
            && (self.by_path.contains_key(path) || self.history.may_lack_tenants.unwrap_or(is_rebuilt))
            && self.continued_text(path, text).is_none()
    }

    /// Returns a line for each tenant that begins a new life, which the operator may have meant to restore.
    pub(super) fn notes_on_successors(&self, differences: &[Difference]) -> Vec<String> {
        let note = |Difference { path, text }: &Difference| {
            if !self.is_successor(path, text.as_deref()?) {
                return None;
            }
            let earlier = self.by_path.get(path)?.previous.as_deref().map(|previous| {
                let life = written_life(previous).unwrap_or_default();
                format!("; to restore that one instead, begin the file with `# life: {life}`")
            });
            Some(format!(
                "{path} is a new tenant, and inherits nothing from the removed one with its id{}",
                earlier.unwrap_or_default()
            ))
        };
        differences.iter().filter_map(note).collect()
    }

    /// Signs the next version of a document, and the one after it with the current text.
    fn revision(&self, signer: &DocumentSigner<'_>, difference: &Difference) -> Result<NewRevision, Failure> {
        let Difference { path, text } = difference;
        let known = self.by_path.get(path);
        let next = known.map_or(0, |known| known.latest) + 1;
        let in_version =
            |text: Option<&String>, version| text.and_then(|text| in_version(path, text, version));
        let text = text.as_ref().map(|text| match self.life_of(path, text) {
            Some(life) => with_life(text, &life),
            None => text.clone(),
        });
        let new = in_version(text.as_ref(), next);
        let old = known.and_then(|known| known.text.as_ref());
        let old = in_version(old, next + 1);
        Ok(NewRevision {
            document: signer.sign(path, next, new)?,
            fallback: signer.sign(path, next + 1, old)?,
        })
    }
}

/// Returns a line for each conflict between the histories of nodes.
pub(super) fn conflict_notes(history: &History) -> impl Iterator<Item = String> {
    history.conflicts.iter().map(|conflict| format!("conflict ({}): {}", conflict.kind, conflict.detail))
}

/// Returns the text of a document with another version. Files that are not documents have none.
fn in_version(path: &DocumentPath, text: &str, version: u64) -> Option<String> {
    if path.kind() == DocumentKind::File {
        return Some(text.to_owned());
    }
    with_version(&Source::new(path.as_str(), text), version).ok()
}

/// Returns a text without what publishing adds: its version is always the same, and it names no life.
pub(super) fn without_version(path: &DocumentPath, text: &str) -> String {
    let text = in_version(path, text, 1).unwrap_or_else(|| text.to_owned());
    if matches!(path.kind(), DocumentKind::Tenant(_)) { without_life(&text).into_owned() } else { text }
}

/// Returns whether a published text differs from the desired one only in its version, and in a life that the desired
/// one does not name.
pub(super) fn is_same_text(path: &DocumentPath, published: Option<&str>, desired: Option<&str>) -> bool {
    published == desired
        || published.zip(desired).is_some_and(|(published, desired)| {
            written_life(desired).is_none_or(|life| life == written_life(published).unwrap_or_default())
                && without_version(path, published) == without_version(path, desired)
        })
}

/// Returns the paths of the files that a document names itself.
pub(super) fn named_files(path: &DocumentPath, text: &str) -> Vec<String> {
    let source = Source::new(path.as_str(), text);
    let named = match path.kind() {
        DocumentKind::Fleet => check_fleet(&source)
            .0
            .map(|fleet| fleet.authority_files().into_iter().map(|file| file.path.into()).collect()),
        DocumentKind::Plan(_) => check_plan(&source, None, None).0.map(|plan| plan.named_files()),
        DocumentKind::Tenant(_) => check_tenant(&source, None).0.map(|tenant| tenant.named_files()),
        DocumentKind::File => None,
    };
    named.unwrap_or_default()
}

/// The state of a change that has reached all nodes.
pub(super) const ACTIVE: &str = "active";
/// The state of a change that is being rolled out.
pub(super) const ROLLING: &str = "rolling";

#[cfg(test)]
pub(super) mod testing;
#[cfg(test)]
mod tests;
