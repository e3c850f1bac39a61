//! `Vary`: the request headers that a response depends on.

use super::{Headers, KnownName};

/// Adds the name of a request header, unless the response already depends on it. The result has one line, because
/// some caches read no more.
#[inline]
pub(crate) fn add_to_vary(response: &mut Headers, name: &str) {
    if !response.contains(VARY.name()) {
        response.append_known(VARY, name.as_bytes());
    } else if !response.has_element(VARY.name(), name) && !response.has_element(VARY.name(), "*") {
        response.append_element(VARY.name(), name.as_bytes());
    }
}

const VARY: KnownName = KnownName::new("vary: ");
