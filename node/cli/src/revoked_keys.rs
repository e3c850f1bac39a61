//! Takes API keys and passwords out of texts, so that an earlier text brings back none that was revoked or has expired.

use graticule_node_consensus::history::{DocumentKind, DocumentPath};
use graticule_node_editing::{
    Object, credentials, from_toml, is_managed, keep_expiries, remove_credentials, to_toml, unmanaged,
};
use graticule_node_policy::document::{ListedCredential, with_life, written_life};

/// Returns the `earlier` text with only the credentials of the `last` one, and with their expiries; `None` if that changes
/// nothing, or if the tenant API does not manage the tenant.
pub(super) fn without_revived_keys(path: &DocumentPath, earlier: &str, last: &str) -> Option<String> {
    if !is_managed(last.as_bytes()) {
        return None;
    }
    let last = from_toml(last).ok()?;
    let valid = credentials(&last);
    edited(path, earlier, |document| {
        remove_credentials(document, |credential| !valid.contains(credential));
        keep_expiries(&last, document, |_, _| true);
    })
}

/// Returns a document or a file without some keys or passwords; `None` if it has none of them.
pub(super) fn without_credentials(
    path: &DocumentPath,
    text: &str,
    is_removed: impl Fn(&ListedCredential) -> bool,
) -> Option<String> {
    if path.kind() != DocumentKind::File {
        return edited(path, text, |document| remove_credentials(document, is_removed));
    }
    let lines = text.split_inclusive(['\n', '\r']);
    let kept: String = lines
        .filter(|line| ListedCredential::in_line(line).is_none_or(|listed| !is_removed(&listed)))
        .collect();
    (kept.len() < text.len()).then_some(kept)
}

/// Returns a document with the expiries of the `last` one for the keys that have none; `None` if that changes nothing.
pub(super) fn with_expiries(path: &DocumentPath, text: &str, last: &str) -> Option<String> {
    edited(path, text, |document| {
        keep_expiries(&from_toml(last).unwrap_or_default(), document, |_, new| new.is_none());
    })
}

/// Returns the text of a tenant or plan after an edit, which loses its comments; `None` if the edit changes nothing.
fn edited(path: &DocumentPath, text: &str, edit: impl FnOnce(&mut Object)) -> Option<String> {
    if !path.is_tenant() && !path.is_plan() {
        return None;
    }
    let written = from_toml(text).ok()?;
    let mut document = written.clone();
    edit(&mut document);
    if document == written {
        return None;
    }
    // Publishing replaces the version.
    let marked = to_toml(path.tenant_id().unwrap_or_default(), 1, &document);
    let new = if is_managed(text.as_bytes()) { &marked } else { unmanaged(&marked) };
    if path.is_plan() {
        return Some(new.replacen("id = \"\"\n", "", 1));
    }
    Some(written_life(text).map_or_else(|| new.to_owned(), |life| with_life(new, &life)))
}
