//! Compares two documents with the same tenant id: whether they have the same settings, and whether they describe the same tenant.
//!
//! An id can be used again after its tenant was removed. The later tenant then has another [`Life`], and inherits nothing.

use graticule_node_editing::from_toml;
use graticule_node_policy::document::written_life;
use graticule_node_policy::policy::Life;

/// Returns whether two documents have the same keys and values, apart from `id` and `version`. Comments and layout do not
/// count. A document that is not valid TOML equals only the identical text.
pub(super) fn has_same_keys(one: &str, other: &str) -> bool {
    one == other || from_toml(one).is_ok_and(|keys| from_toml(other) == Ok(keys))
}

/// Returns the tenant's incarnation, from the document's `# life:` comment. A document without that comment belongs to the
/// first tenant with its id, because the tenant API writes the comment for every later one.
pub(super) fn life_of(document: &str) -> Life {
    written_life(document).unwrap_or_default()
}
