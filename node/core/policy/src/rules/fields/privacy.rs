//! Keeps a response whose fields depend on the client out of shared caches.

use graticule_node_http::headers::Headers;

/// Puts `private` in place of what lets others store a response. Its lifetime for the client stays.
pub fn make_private(response: &mut Headers) {
    let is_kept = |directive: &&[u8]| {
        let name = directive.split(|byte| *byte == b'=').next().unwrap_or_default();
        KEPT_DIRECTIVES.iter().any(|kept| name.eq_ignore_ascii_case(kept.as_bytes()))
            && !directive.contains(&b'"')
    };
    let kept = response.elements("cache-control").filter(is_kept);
    let value = std::iter::once(&b"private"[..]).chain(kept).collect::<Vec<_>>().join(&b", "[..]);
    response.insert("cache-control", value);
    // Caches prefer these to `Cache-Control` (RFC 9213).
    response.retain(|name, _| {
        !name.ends_with(b"-cache-control")
            && !matches!(name, b"surrogate-control" | b"edge-control" | b"x-accel-expires")
    });
}

const KEPT_DIRECTIVES: [&str; 8] = [
    "max-age",
    "no-cache",
    "no-store",
    "no-transform",
    "must-revalidate",
    "immutable",
    "stale-while-revalidate",
    "stale-if-error",
];
