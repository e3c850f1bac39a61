//! Compares what documents permit before and after a change.

use super::catalogue::{Catalogue, DocumentRecord};
use super::document_path::{DocumentKind, DocumentPath};
use super::entry::Revision;
use super::signature::SignedDocument;
use crate::document::changes::widens;
use crate::document::{LoadedDocuments, Source, load};

/// Returns whether a change permits something that the active documents do not. If this is not certain, it
/// returns `true`.
pub fn permits_more(catalogue: &Catalogue, revisions: &[Revision]) -> bool {
    let documents = revisions.iter().filter_map(|revision| catalogue.document(&revision.document.path));
    if { documents }.any(DocumentRecord::is_mixed) {
        return true;
    }
    match versions(catalogue, revisions) {
        [Some(old), Some(new)] => widens(&old, &new),
        _ => true,
    }
}

/// Returns whether the documents from before a change permit something that those of the change do not.
/// Documents that cannot be loaded are not in force anywhere, so they forbid nothing.
pub fn rollback_permits_more(catalogue: &Catalogue, change: u64) -> bool {
    let candidates = catalogue.candidates(change);
    match versions(catalogue, &candidates) {
        [Some(old), Some(new)] => widens(&new, &old),
        [_, None] => false,
        [None, _] => true,
    }
}

/// Returns the fleet document and the tenants of a change, before and after it.
fn versions(catalogue: &Catalogue, revisions: &[Revision]) -> [Option<LoadedDocuments>; 2] {
    let changed =
        |path: &DocumentPath| revisions.iter().map(|new| &new.document).find(|new| new.path == *path);
    let fleet = DocumentPath::fleet();
    let is_tenant = |path: &&DocumentPath| matches!(path.kind(), DocumentKind::Tenant(_));
    let tenants = revisions.iter().map(|revision| &revision.document.path).filter(is_tenant);
    let old = |path: &DocumentPath| catalogue.active(path).and_then(SignedDocument::source);
    let new = |path: &DocumentPath| {
        changed(path).or_else(|| catalogue.active(path)).and_then(SignedDocument::source)
    };
    let load = |fleet: Option<Source>, tenants: Vec<Source>| load(&fleet?, &tenants).ok();
    [
        load(old(&fleet), tenants.clone().filter_map(old).collect()),
        load(new(&fleet), tenants.filter_map(new).collect()),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, BOTH, GERMANY, founded, published};

    #[test]
    fn change_that_only_forbids_permits_more_when_it_is_rolled_back() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let change = vec![root.revise("acme", 2, [GERMANY, BOTH])];
        assert!(!permits_more(&catalogue, &change));
        catalogue.apply(3, &published(change)).unwrap();
        assert!(rollback_permits_more(&catalogue, 3));
    }

    #[test]
    fn new_tenant_permits_more_and_its_removal_does_not() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let change = vec![root.revise("beta", 1, [GERMANY, ""])];
        assert!(permits_more(&catalogue, &change));
        catalogue.apply(3, &published(change)).unwrap();
        assert!(!rollback_permits_more(&catalogue, 3));
    }
}
