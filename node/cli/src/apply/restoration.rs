//! `--restore`: brings back missing tenants of the tenant API from an export.

use std::collections::BTreeSet;

use graticule_node_consensus::history::DocumentPath;

use super::draft::Draft;
use crate::managed::{Adoption, deciding};
use crate::managed_files::{restored_text, with_suspension};
use crate::output::{listed, print_error};
use crate::published::{PublishedDocuments, named_files};
use crate::revoked_keys::without_revived_keys;
use crate::same_tenant::has_same_keys;

/// Makes the draft publish the `missing` tenants as those of the tenant API. Each comes with its last text, and stays
/// suspended if that says so.
pub(super) fn add(draft: &mut Draft, missing: Vec<(DocumentPath, Option<String>)>) {
    let mut suspended = Vec::new();
    let mut outdated = Vec::new();
    for (path, last_text) in missing {
        let Some(text) = draft.texts.get_mut(&path) else { continue };
        *text = restored_text(text);
        if let Some(last_text) = last_text {
            if let Some(changed) = with_suspension(&path, text, &last_text) {
                *text = changed;
                suspended.push(path.clone());
            }
            if !has_same_keys(&last_text, text) {
                outdated.push(path.clone());
            }
            if let Some(changed) = without_revived_keys(&path, text, &last_text) {
                *text = changed;
            }
        }
        draft.restored.insert(path);
    }
    if !suspended.is_empty() {
        print_error(format_args!(
            "still suspended, as at their removal: {}; `graticule tenant resume ID` lifts that",
            listed(&suspended)
        ));
    }
    if !outdated.is_empty() {
        print_error(format_args!(
            "warning: changed between the export and their removal, so earlier regions and earlier \
             limits may return: {}; `graticule history rollback ID` restores the last text instead",
            listed(&outdated)
        ));
    }
}

/// Reduces the draft to the restored tenants and the missing files that they name, so that it changes nothing that
/// exists. Returns the other documents that differ.
pub(super) fn leave_the_rest(draft: &mut Draft, published: &PublishedDocuments) -> Vec<DocumentPath> {
    let restored = draft.texts.iter().filter(|(path, _)| draft.restored.contains(path));
    let named: BTreeSet<_> = restored.flat_map(|(path, text)| named_files(path, text)).collect();
    let rest = draft.texts.extract_if(.., |path, _| {
        let is_needed = draft.restored.contains(path) || named.contains(path.as_str());
        !is_needed || published.text(path).is_some()
    });
    draft.is_whole = false;
    rest.filter(|(path, text)| {
        !Adoption::None.leaves(published, &deciding(path), Some(text)) && published.differs(path, Some(text))
    })
    .map(|(path, _)| path)
    .collect()
}
