//! Refuses a change that adds a *hazard*: a finding in a document that loads, but is unsafe (`Diagnostics::hazard`). A hazard
//! that a version in force already has is tolerated.

use std::cell::OnceCell;
use std::sync::Arc;

use graticule_node_policy::document::{FleetDocument, Plans, check_fleet, check_plan};
use graticule_node_reader::diagnostics::{Diagnostic, refuse_hazards};

use super::catalogue::Catalogue;
use super::change_refusal::InvalidChange;
use super::document_path::{DocumentKind, DocumentPath};
use super::outcome::Outcome;
use super::signature::SignedDocument;

/// The hazards of the documents in force, which later versions may keep. Most changes have none, so nothing is read before
/// it is needed.
pub(super) struct PublishedHazards<'a> {
    catalogue: &'a Catalogue,
    shared: OnceCell<(Plans, Option<Arc<FleetDocument>>)>,
}

impl<'a> PublishedHazards<'a> {
    pub(super) fn of(catalogue: &'a Catalogue) -> Self {
        Self { catalogue, shared: OnceCell::new() }
    }

    /// Turns the new hazards among the diagnostics of the document at `path` into errors.
    pub(super) fn refuse_new(&self, path: &DocumentPath, found: &mut [Diagnostic]) {
        if !found.iter().any(Diagnostic::is_hazard) {
            return;
        }
        let (plans, fleet) = self.shared.get_or_init(|| {
            let active = Outcome::active(self.catalogue);
            (active.plans(), active.fleet().ok())
        });
        let published =
            in_force(self.catalogue, path).flat_map(|old| diagnostics(old, plans, fleet.as_deref()));
        refuse_hazards(found, &published.collect::<Vec<_>>());
    }

    /// Returns the first new hazard among the diagnostics of the document at `path`.
    pub(super) fn check(&self, path: &DocumentPath, mut found: Vec<Diagnostic>) -> Result<(), InvalidChange> {
        self.refuse_new(path, &mut found);
        let refused = found.into_iter().find(|found| found.is_hazard() && found.is_error());
        refused.map_or(Ok(()), |hazard| Err(InvalidChange::Document(vec![hazard])))
    }
}

/// Returns the versions of a document that some node uses.
pub(super) fn in_force<'c>(
    catalogue: &'c Catalogue,
    path: &DocumentPath,
) -> impl Iterator<Item = &'c SignedDocument> + use<'c> {
    catalogue.versions_of(path).into_iter().flat_map(|versions| {
        versions.partial.into_iter().map(|partial| partial.document).chain(versions.active)
    })
}

/// Checks a document of any kind, without the files that it names.
pub(super) fn diagnostics(
    signed: &SignedDocument,
    plans: &Plans,
    fleet: Option<&FleetDocument>,
) -> Vec<Diagnostic> {
    match (signed.path.kind(), signed.source()) {
        (DocumentKind::File, _) | (_, None) => Vec::new(),
        (DocumentKind::Fleet, Some(source)) => check_fleet(&source).1,
        (DocumentKind::Plan(_), Some(source)) => check_plan(&source, fleet, None).1,
        (DocumentKind::Tenant(_), Some(source)) => plans.check_tenant(&source, fleet).1,
    }
}
