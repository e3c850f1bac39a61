//! Keeps `apply` and `verify` away from the tenants that the tenant API manages.

use std::collections::BTreeSet;

use graticule_node_consensus::history::{DocumentKind, DocumentPath};
use graticule_node_editing::is_managed;

use super::published::PublishedDocuments;

/// Whether a command takes over the tenants that the tenant API manages, as `graticule apply --adopt` does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Adoption {
    /// They stay as they are.
    #[default]
    None,
    /// Those that have a file get its text.
    Files,
    /// In addition, those without a file are removed.
    All,
}

impl Adoption {
    /// Returns whether a document stays as it is, although its file has the text `local`, or is missing. An exported
    /// file of a managed tenant counts too, so that it does not bring back a tenant that the API has removed since.
    pub(super) fn leaves(
        self,
        published: &PublishedDocuments,
        path: &DocumentPath,
        local: Option<&str>,
    ) -> bool {
        let is_adopted = self == Self::All || self == Self::Files && local.is_some();
        let partial = published.partial(path).iter().filter_map(|version| version.text.as_deref());
        let mut texts = partial.chain(published.text(path)).chain(local);
        !is_adopted
            && matches!(path.kind(), DocumentKind::Tenant(_))
            && texts.any(|text| is_managed(text.as_bytes()))
    }
}

/// Returns the document that decides whether the tenant API manages the one at `path`: for an upload, its tenant's.
pub(super) fn deciding(path: &DocumentPath) -> DocumentPath {
    path.uploader().map_or_else(|| path.clone(), |tenant| DocumentPath::tenant(&tenant))
}

impl PublishedDocuments {
    /// Returns the changes that are being rolled out, except those of tenants that the tenant API manages.
    pub(super) fn rollouts(&self) -> impl Iterator<Item = u64> {
        let unmanaged = self.paths().filter(|path| !Adoption::None.leaves(self, &deciding(path), None));
        let changes = unmanaged.filter_map(|path| Some(self.rolling(path)?.change));
        changes.collect::<BTreeSet<_>>().into_iter()
    }
}
