//! A view of the documents as they would be after a change, so that the change can be checked before it is accepted.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_policy::document::{FleetDocument, Plans, TenantDocument, check_fleet, check_plan};
use graticule_node_reader::diagnostics::Diagnostic;
use graticule_node_reader::source::Source;

use super::catalogue::Catalogue;
use super::change_refusal::InvalidChange;
use super::document_path::DocumentPath;
use super::signature::SignedDocument;

/// The active documents of a catalogue, overlaid with new versions of some of them. The catalogue is not modified.
#[derive(Clone)]
pub(super) struct Outcome<'a> {
    catalogue: &'a Catalogue,
    /// The versions in place of the active ones, including removals.
    replaced: BTreeMap<&'a DocumentPath, &'a SignedDocument>,
}

impl<'a> Outcome<'a> {
    /// Returns the outcome in which all rollouts in progress are halted.
    pub(super) fn active(catalogue: &'a Catalogue) -> Self {
        Self { catalogue, replaced: BTreeMap::new() }
    }

    /// Returns the outcome in which all rollouts in progress succeed, if there are any.
    pub(super) fn rolled_out(catalogue: &'a Catalogue) -> Option<Self> {
        let rolling = catalogue.changes().filter(|change| change.state.is_rolling());
        let records =
            rolling.flat_map(|change| &change.documents).filter_map(|new| catalogue.document(&new.path));
        let outcome = Self::active(catalogue)
            .with(records.filter_map(|record| Some(&record.candidate.as_ref()?.revision.document)));
        (!outcome.replaced.is_empty()).then_some(outcome)
    }

    pub(super) fn with(mut self, documents: impl IntoIterator<Item = &'a SignedDocument>) -> Self {
        self.replaced.extend(documents.into_iter().map(|document| (&document.path, document)));
        self
    }

    /// Returns a document, unless it is removed or was never published.
    pub(super) fn get(&self, path: &DocumentPath) -> Option<&'a SignedDocument> {
        let document = self.replaced.get(path).copied().or_else(|| self.catalogue.active(path));
        // Only some nodes may have a new upload, together with the version of its tenant that names it.
        let document = document.or_else(|| self.catalogue.latest_upload(path));
        document.filter(|document| document.contents.is_some())
    }

    /// Returns the paths of the documents that are not the active ones.
    pub(super) fn replaced(&self) -> impl Iterator<Item = &'a DocumentPath> {
        self.replaced.keys().copied()
    }

    /// Returns the files that documents can refer to.
    pub(super) fn files(&self) -> impl Iterator<Item = &'a SignedDocument> {
        let published = self.catalogue.shared_records().map(|record| &record.path);
        let added = self.replaced().filter(|path| self.catalogue.document(path).is_none());
        published.chain(added).filter(|path| path.is_file()).filter_map(|path| self.get(path))
    }

    pub(super) fn plan_sources(&self) -> impl Iterator<Item = Source> {
        let published = self.catalogue.plan_records().map(|record| &record.path);
        let added = self.replaced().filter(|path| path.is_plan() && self.catalogue.document(path).is_none());
        published.chain(added).filter_map(|path| self.get(path)?.source())
    }

    pub(super) fn plans(&self) -> Plans {
        Plans::read(self.plan_sources())
    }

    /// Returns the fleet document, or its errors.
    pub(super) fn fleet(&self) -> Result<Arc<FleetDocument>, InvalidChange> {
        let source = self.get(&DocumentPath::fleet()).and_then(SignedDocument::source);
        valid(check_fleet(&source.ok_or(InvalidChange::FleetRemoved)?))
    }

    /// Checks all plans, and that the history has the files that they and the shared pools name.
    pub(super) fn check_shared(&self, fleet: &FleetDocument) -> Result<(), InvalidChange> {
        for file in fleet.authority_files() {
            self.check_file(DocumentPath::fleet().as_str(), "`tls.ca`", &file.path)?;
        }
        self.plan_sources().try_for_each(|source| {
            let plan = valid(check_plan(&source, Some(fleet), None))?;
            plan.named_files().iter().try_for_each(|path| self.check_file(plan.file(), "the plan", path))
        })
    }

    /// Checks that the history has the files that a tenant names. Nodes do not start without them.
    pub(super) fn check_files(&self, tenant: &TenantDocument) -> Result<(), InvalidChange> {
        tenant
            .authority_files()
            .into_iter()
            .try_for_each(|file| self.check_file(tenant.file(), "`tls.ca`", &file.path))?;
        tenant
            .gate_files()
            .iter()
            .try_for_each(|path| self.check_file(tenant.file(), "a request policy", path))
    }

    fn check_file(&self, document: &str, key: &'static str, path: &str) -> Result<(), InvalidChange> {
        let path: DocumentPath = path.parse()?;
        self.get(&path).map(drop).ok_or_else(|| InvalidChange::FileMissing {
            document: document.to_owned(),
            key,
            path,
        })
    }
}

/// Returns a checked document, or its errors.
pub(super) fn valid<T>((document, found): (Option<T>, Vec<Diagnostic>)) -> Result<T, InvalidChange> {
    document.ok_or(InvalidChange::Document(found))
}
