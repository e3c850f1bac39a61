//! Tells whether two texts describe the same tenant, and the same rules.

use graticule_node_editing::from_toml;
use graticule_node_policy::document::written_life;
use graticule_node_policy::policy::Life;

/// Returns whether two documents differ at most in their version, comments and layout.
pub(super) fn has_same_keys(one: &str, other: &str) -> bool {
    one == other || from_toml(one).is_ok_and(|keys| from_toml(other) == Ok(keys))
}

/// The tenant API names every life but the first.
pub(super) fn life_of(text: &str) -> Life {
    written_life(text).unwrap_or_default()
}
