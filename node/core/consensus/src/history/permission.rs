//! Compares what documents permit before and after a change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_node_policy::document::changes::widens;
use graticule_node_policy::document::{LoadedDocuments, load_with_files};

use super::catalogue::{Catalogue, DocumentRecord};
use super::document_path::{DocumentKind, DocumentPath};
use super::entry::Revision;
use super::signature::SignedDocument;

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

/// Returns the fleet document and the tenants that a change affects, directly or by their files, before and after it.
pub(super) fn versions(catalogue: &Catalogue, revisions: &[Revision]) -> [Option<LoadedDocuments>; 2] {
    let affected = AffectedPaths::of(catalogue, revisions);
    let changed =
        |path: &DocumentPath| revisions.iter().map(|new| &new.document).find(|new| new.path == *path);
    [
        affected.load(|path| catalogue.active(path)),
        affected.load(|path| changed(path).or_else(|| catalogue.active(path))),
    ]
}

/// The documents that have to be loaded to judge a change, besides the fleet document.
struct AffectedPaths<'a> {
    /// The tenants that change, or that may name a file that changes.
    tenants: BTreeSet<&'a DocumentPath>,
    /// All files.
    files: Vec<&'a DocumentPath>,
}

impl<'a> AffectedPaths<'a> {
    fn of(catalogue: &'a Catalogue, revisions: &'a [Revision]) -> Self {
        let changed = || revisions.iter().map(|revision| &revision.document.path);
        let is_file = |path: &&DocumentPath| path.kind() == DocumentKind::File;
        let files: Vec<_> = changed().filter(is_file).collect();
        let users = catalogue.all_active().filter(|active| files.iter().any(|file| may_name(active, file)));
        Self {
            tenants: changed()
                .chain(users.map(|active| &active.path))
                .filter(|path| path.is_tenant())
                .collect(),
            files: catalogue
                .all_active()
                .map(|active| &active.path)
                .chain(changed())
                .filter(is_file)
                .collect(),
        }
    }

    /// Loads the versions that `find` returns; `None` if they are invalid.
    fn load(&self, find: impl Fn(&DocumentPath) -> Option<&'a SignedDocument>) -> Option<LoadedDocuments> {
        let tenants: Vec<_> = self.tenants.iter().filter_map(|path| find(path)?.source()).collect();
        let files: BTreeMap<_, _> = self.files.iter().filter_map(|path| find(path)?.file()).collect();
        load_with_files(&find(&DocumentPath::fleet())?.source()?, &tenants, Arc::new(files)).ok()
    }
}

/// Returns whether a document may name a file, without parsing it. An escape can hide any path.
fn may_name(document: &SignedDocument, file: &DocumentPath) -> bool {
    let text = document.contents.as_deref().unwrap_or_default();
    memchr::memmem::find(text, file.as_str().as_bytes()).is_some() || text.contains(&b'\\')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{
        Author, BOTH, GERMANY, append, founded, halt, immediate, published, stage, tenant,
    };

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

    /// Signs a version of acme with `more` at its end.
    fn acme(version: u64, more: &str) -> Revision {
        Author::new(1).rewrite("tenants/acme.toml", version, |version| tenant("acme", version, BOTH) + more)
    }

    #[test]
    fn higher_or_removed_budget_permits_more() {
        let budget = |rate: u32| format!("[budgets.all]\nrate = \"{rate}/s\"\n");
        let mut catalogue = founded(&Author::new(1));
        append(&mut catalogue, [immediate(acme(2, &budget(10)))]);
        let permits = |more: &str| permits_more(&catalogue, &[acme(4, more)]);
        assert_eq!([9, 10, 11].map(|rate| permits(&budget(rate))), [false, false, true]);
        assert!(permits(""));
    }

    #[test]
    fn changed_list_is_judged_by_the_tenants_that_name_it() {
        let root = Author::new(1);
        let list = |version, text: &str| root.rewrite("list.txt", version, |_| text.to_owned());
        // The second spelling is the same path in TOML.
        for name in ["list.txt", "\\u006cist.txt"] {
            let mut catalogue = founded(&root);
            append(&mut catalogue, [immediate(list(1, "10.0.0.0/16"))]);
            assert!(!permits_more(&catalogue, &[list(3, "10.0.0.0/24")]), "no tenant names it yet");
            append(&mut catalogue, [immediate(acme(2, &format!("[networks]\ndeny = [\"file:{name}\"]\n")))]);
            assert!(permits_more(&catalogue, &[list(3, "10.0.0.0/24")]), "{name}");
            assert!(!permits_more(&catalogue, &[list(3, "10.0.0.0/16")]), "{name}");
        }
    }

    #[test]
    fn replacing_a_halted_change_counts_as_permitting_more() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        let narrow = |version| vec![root.revise("acme", version, [GERMANY, BOTH])];
        append(&mut catalogue, [published(narrow(2)), stage(3, &["first"]), halt(3, true)]);
        assert!(permits_more(&catalogue, &narrow(4)));
    }

    #[test]
    fn invalid_document_needs_a_rollout_and_may_be_withdrawn() {
        let mut catalogue = founded(&Author::new(1));
        assert!(permits_more(&catalogue, &[acme(2, "[")]));
        append(&mut catalogue, [published(vec![acme(2, "[")])]);
        assert!(!rollback_permits_more(&catalogue, 3));
    }

    #[test]
    fn repair_of_an_invalid_document_cannot_be_compared_in_either_direction() {
        let mut catalogue = founded(&Author::new(1));
        append(&mut catalogue, [immediate(acme(2, "["))]);
        assert!(permits_more(&catalogue, &[acme(4, "")]));
        append(&mut catalogue, [published(vec![acme(4, "")])]);
        assert!(rollback_permits_more(&catalogue, 4));
    }
}
