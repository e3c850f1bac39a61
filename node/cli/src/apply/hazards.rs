//! Refuses a change that adds hazards: settings with which documents load, but are unsafe.
//!
//! This check runs before anything is signed. The leader finds most hazards too, but names only one.

use std::collections::BTreeSet;

use graticule_node_consensus::history::DocumentPath;
use graticule_node_policy::document::LoadedDocuments;
use graticule_node_reader::diagnostics::{Diagnostic, refuse_hazards};

use super::WARNINGS_SHOWN_MAX;
use crate::Failure;
use crate::output::print_error;

/// Prints the new hazards as errors, and the published ones of the `drafted` files as warnings. Returns whether there are
/// such warnings.
pub(super) fn check(
    [before, after]: [&LoadedDocuments; 2],
    changed: &BTreeSet<DocumentPath>,
    drafted: &BTreeSet<&str>,
) -> Result<bool, Failure> {
    let changed: BTreeSet<_> = changed.iter().map(DocumentPath::as_str).collect();
    let hazards = |loaded: &LoadedDocuments| -> Vec<_> {
        let of_masks = loaded.documents.field_warnings(|path| changed.contains(path));
        loaded.warnings.iter().cloned().chain(of_masks).filter(Diagnostic::is_hazard).collect()
    };
    let mut found = hazards(after);
    if !found.is_empty() {
        refuse_hazards(&mut found, &hazards(before));
    }
    found.retain(|hazard| hazard.is_error() || drafted.contains(hazard.file.as_str()));
    found.sort_by_key(|hazard| hazard.severity);
    found.iter().take(WARNINGS_SHOWN_MAX).for_each(print_error);
    if found.iter().any(Diagnostic::is_error) { Err(Failure::Found) } else { Ok(!found.is_empty()) }
}
