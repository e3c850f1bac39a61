//! Classifies the local files of tenants that the tenant API manages, where they differ from the fleet's documents.
//!
//! `graticule apply` does not publish such files. One that comes unchanged from an export is only outdated, and can
//! restore a missing tenant. One that somebody wrote or edited is an error, because its author expects an effect.

use std::collections::BTreeMap;
use std::path::Path;

use graticule_node_api::client;
use graticule_node_api::history::{DocumentText, TextsQuery};
use graticule_node_consensus::history::{DocumentKind, DocumentPath};
use graticule_node_editing::{from_toml, is_managed, is_suspended, to_toml};
use graticule_node_policy::document::{check_tenant, with_life, without_life, written_life};
use graticule_node_policy::policy::Life;
use graticule_node_reader::source::Source;

use super::Failure;
use super::client::{Caller, call_as};
use super::export_base::ExportBase;
use super::managed::{Adoption, deciding};
use super::output::listed;
use super::published::PublishedDocuments;
use super::same_tenant::{has_same_keys, life_of};

/// The files that `apply` leaves out although they differ from the fleet.
#[derive(Debug, Default)]
pub(super) struct ManagedFiles(BTreeMap<DocumentPath, ManagedFile>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct ManagedFile {
    /// Whether it says what an export has said. Otherwise somebody wrote or edited it, and expects an effect.
    is_exported: bool,
    tenant: Presence,
    /// What the document of a missing tenant said when it was removed, if the history knows it.
    last_text: Option<String>,
}

/// What has become of the tenant of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    /// It or a successor is in force.
    Existing,
    Missing,
    Erased,
}

/// What is known about the past of one file and its tenant.
struct Evidence<'a> {
    published: &'a PublishedDocuments,
    base: Option<&'a ExportBase>,
    path: &'a DocumentPath,
    text: &'a str,
}

impl ManagedFiles {
    /// Judges `texts`, the documents of the directory `root`.
    pub(super) async fn find(
        admin: Caller<'_>,
        published: &PublishedDocuments,
        root: &Path,
        texts: &BTreeMap<DocumentPath, String>,
    ) -> Result<Self, Failure> {
        let base = ExportBase::read_of_any_history(root);
        let mut files = BTreeMap::new();
        for (path, text) in texts {
            let evidence = Evidence { published, base: base.as_ref(), path, text };
            if evidence.is_differing_upload() {
                // Without a base, nothing tells an edit from an earlier upload.
                let is_exported = base.as_ref().is_none_or(|base| base.has_text(path, Some(text)));
                files.insert(
                    path.clone(),
                    ManagedFile { is_exported, tenant: Presence::Existing, last_text: None },
                );
            }
            if !Adoption::None.leaves(published, path, Some(text)) || evidence.is_in_force() {
                continue;
            }
            let mut kept = Vec::new();
            if evidence.needs_kept_texts() {
                let query = TextsQuery { path: Some(path.to_string()) };
                kept = call_as(admin, &client::history_texts(&query)).await?.texts;
            }
            files.insert(path.clone(), evidence.judge(&kept));
        }
        Ok(Self(files))
    }

    /// Removes and returns the files of tenants that can be restored, each with the last text of its tenant.
    pub(super) fn take_missing(&mut self) -> Vec<(DocumentPath, Option<String>)> {
        let missing = self.0.extract_if(.., |_, file| file.tenant == Presence::Missing);
        missing.map(|(path, file)| (path, file.last_text)).collect()
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &DocumentPath> {
        self.0.keys()
    }

    /// Returns the files that somebody wrote or edited.
    pub(super) fn written(&self) -> Vec<&DocumentPath> {
        self.select(|file| !file.is_exported)
    }

    /// Returns the error for files that somebody wrote or edited, if there are any.
    pub(super) fn error_about_written(&self) -> Option<String> {
        let (erased, written): (Vec<_>, Vec<_>) =
            self.written().into_iter().partition(|path| self.0[*path].tenant == Presence::Erased);
        if !erased.is_empty() {
            return self.note_on_erased();
        }
        (!written.is_empty()).then(|| {
            format!(
                "not in force, because these tenants are left to the tenant API: {}; change them with `graticule tenant` \
                 and delete or export the files again, or take them over with `graticule apply --adopt`{}",
                listed(&written),
                self.advice_on_missing()
            )
        })
    }

    /// Fails if somebody wrote one of the files. If the fleet is to be overwritten, fails for every one.
    pub(super) fn check(&self, overwrite: bool) -> Result<(), Failure> {
        if let Some(error) = self.error_about_written() {
            return Err(Failure::Failed(format!("nothing was published; {error}")));
        }
        if !overwrite {
            return Ok(());
        }
        let skipped = self.select(|file| file.tenant != Presence::Erased);
        if skipped.is_empty() {
            return self.check_none_erased();
        }
        Err(Failure::Failed(format!(
            "nothing was published; --overwrite would skip files that differ, because their tenants are left to the \
             tenant API: {}; leave these files out, or take the tenants over with --adopt{}",
            listed(&skipped),
            self.advice_on_missing()
        )))
    }

    /// Fails if the tenant of one of the files was erased.
    pub(super) fn check_none_erased(&self) -> Result<(), Failure> {
        self.note_on_erased()
            .map_or(Ok(()), |note| Err(Failure::Failed(format!("nothing was published; {note}"))))
    }

    /// Returns the lines that name the files of an export which are outdated.
    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        let outdated = self.select(|file| file.is_exported && file.tenant != Presence::Erased);
        let outdated = (!outdated.is_empty()).then(|| {
            format!(
                "not published, because the tenant API manages them: {}; --adopt takes them over{}",
                listed(&outdated),
                self.advice_on_missing()
            )
        });
        outdated.into_iter().chain(self.note_on_erased())
    }

    fn note_on_erased(&self) -> Option<String> {
        let erased = self.select(|file| file.tenant == Presence::Erased);
        (!erased.is_empty()).then(|| {
            format!(
                "not restored, because their tenants were erased: {}; delete these files",
                listed(&erased)
            )
        })
    }

    fn advice_on_missing(&self) -> String {
        match &self.select(|file| file.tenant == Presence::Missing)[..] {
            [] => String::new(),
            missing => {
                format!("; `graticule apply --restore` brings back the missing ones ({})", listed(missing))
            }
        }
    }

    fn select(&self, is_selected: impl Fn(&ManagedFile) -> bool) -> Vec<&DocumentPath> {
        self.0.iter().filter(|(_, file)| is_selected(file)).map(|(path, _)| path).collect()
    }
}

impl Evidence<'_> {
    /// Returns whether the file is an upload of a tenant that the API manages, and the fleet has another text or none.
    fn is_differing_upload(&self) -> bool {
        self.path.uploader().is_some()
            && Adoption::None.leaves(self.published, &deciding(self.path), None)
            && self.published.differs(self.path, Some(self.text))
    }

    /// Returns whether all nodes use what the file says, whatever its version, comments and layout are.
    fn is_in_force(&self) -> bool {
        // As for `apply`, a file that somebody wrote continues any life unless it names one.
        let life = written_life(self.text).or_else(|| self.has_mark().then(Life::default));
        let says_the_same = |text: Option<&str>| {
            text.is_some_and(|text| {
                life.as_ref().is_none_or(|life| *life == life_of(text)) && has_same_keys(text, self.text)
            })
        };
        says_the_same(self.published.text(self.path))
            && self.published.partial(self.path).iter().all(|version| says_the_same(version.text.as_deref()))
    }

    /// Returns whether the judgement depends on the earlier texts of the document, which cost a call.
    fn needs_kept_texts(&self) -> bool {
        let may_be_erased =
            !self.exists() && !self.published.previous(self.path).is_some_and(|text| self.is_of(text));
        self.has_mark() && self.published.was_published(self.path) && (may_be_erased || !self.is_in_base())
    }

    /// `kept` has the texts that the history keeps of the document, the newest first.
    fn judge(&self, kept: &[DocumentText]) -> ManagedFile {
        let mut earlier =
            kept.iter().filter_map(|kept| kept.text.as_deref()).chain(self.published.previous(self.path));
        let last_text = if self.exists() { None } else { earlier.find(|text| self.is_of(text)) };
        let tenant = if self.has_mark() && self.published.is_erased(self.path, self.text) {
            Presence::Erased
        } else if self.exists() {
            Presence::Existing
        } else if !self.published.was_published(self.path) || last_text.is_some() {
            Presence::Missing
        } else {
            Presence::Erased
        };
        let is_exported = self.is_in_base() || self.has_mark() && self.was_in_force(kept);
        ManagedFile { is_exported, tenant, last_text: last_text.map(str::to_owned) }
    }

    /// Returns whether the document said in the file's version what the file says.
    fn was_in_force(&self, kept: &[DocumentText]) -> bool {
        let Some(tenant) = check_tenant(&Source::new(self.path.as_str(), self.text), None).0 else {
            return false;
        };
        let version = tenant.version().0;
        // After a rollback, the text has a higher version.
        let then =
            kept.iter().rev().find(|kept| kept.version >= version).and_then(|kept| kept.text.as_deref());
        if then.is_some_and(|text| has_same_keys(text, self.text)) {
            return true;
        }
        let is_forgotten =
            self.published.was_published(self.path) && kept.iter().all(|kept| kept.version > version);
        let is_edited = self.base.is_some_and(|base| !base.has_text(self.path, None));
        // Only the layout is left to go by, which few edits preserve.
        let has_layout = |document| {
            to_toml(tenant.id().as_str(), version, &document)
                .split_whitespace()
                .eq(without_life(self.text).split_whitespace())
        };
        is_forgotten && !is_edited && from_toml(self.text).is_ok_and(has_layout)
    }

    /// A tenant that only has this file's text on some nodes does not count: it is being restored.
    fn exists(&self) -> bool {
        let mut partial =
            self.published.partial(self.path).iter().filter_map(|version| version.text.as_deref());
        self.published.text(self.path).is_some()
            || !self.has_mark()
            || partial.any(|text| !self.is_of(text) || !has_same_keys(text, self.text))
    }

    fn is_in_base(&self) -> bool {
        self.base.is_some_and(|base| base.has_text(self.path, Some(self.text)))
    }

    fn has_mark(&self) -> bool {
        is_managed(self.text.as_bytes())
    }

    /// Returns whether another text belongs to the same life.
    fn is_of(&self, text: &str) -> bool {
        life_of(text) == life_of(self.text)
    }
}

/// Returns the text with which an exported file continues its life, also after a successor.
pub(super) fn restored_text(exported: &str) -> String {
    with_life(&exported.replace("\r\n", "\n"), &life_of(exported))
}

/// Returns the text of an exported file with the suspension of its tenant's `last` text; `None` if it lifts none.
pub(super) fn with_suspension(path: &DocumentPath, exported: &str, last: &str) -> Option<String> {
    let mut keys = from_toml(exported).ok()?;
    if is_suspended(&keys) || !is_suspended(&from_toml(last).ok()?) {
        return None;
    }
    keys.insert("suspended".to_owned(), true.into());
    let DocumentKind::Tenant(id) = path.kind() else { return None };
    // Publishing replaces the version.
    Some(with_life(&to_toml(id.as_str(), 1, &keys), &life_of(exported)))
}

#[cfg(test)]
mod tests;
