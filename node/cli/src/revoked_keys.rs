//! Keeps an earlier text of a tenant that the tenant API manages from bringing back revoked or expired keys.

use graticule_node_consensus::history::{DocumentKind, DocumentPath};
use graticule_node_editing::{
    from_toml, is_managed, keep_expiries, key_digests, remove_keys, to_toml, unmanaged,
};
use graticule_node_policy::document::{with_life, written_life};

/// Returns the `earlier` text with only the keys of the `last` one, and with their expiries; `None` if that changes nothing.
pub(super) fn without_revived_keys(path: &DocumentPath, earlier: &str, last: &str) -> Option<String> {
    let DocumentKind::Tenant(id) = path.kind() else { return None };
    if !is_managed(last.as_bytes()) {
        return None;
    }
    let written = from_toml(earlier).ok()?;
    let last = from_toml(last).ok()?;
    let valid = key_digests(&last);
    let mut document = written.clone();
    remove_keys(&mut document, |key| !valid.contains(key));
    keep_expiries(&last, &mut document, |_, _| true);
    if document == written {
        return None;
    }
    // Publishing replaces the version.
    let text = to_toml(id.as_str(), 1, &document);
    let text = if is_managed(earlier.as_bytes()) { &text } else { unmanaged(&text) };
    Some(written_life(earlier).map_or_else(|| text.to_owned(), |life| with_life(text, &life)))
}
