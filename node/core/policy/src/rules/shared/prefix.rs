//! Replaces the prefix of a route in a request target, for rewrites and redirects.

use graticule_node_http::path_prefix::PathPrefix;
use http::uri::PathAndQuery;

/// Replaces the prefix in a target whose normalized path has it. The separator after the prefix becomes `/`,
/// so that the rest cannot extend the last segment or the host of `replacement`. All later bytes are kept.
pub(crate) fn replace_prefix(target: &PathAndQuery, prefix: &PathPrefix, replacement: &str) -> String {
    let mut rest = if target.as_str() == "*" { "" } else { target.path() };
    for _ in prefix.as_str().matches('/') {
        rest = skip_separators(rest);
        let end = (0..rest.len()).find(|at| separator_bytes(&rest.as_bytes()[*at..]) > 0);
        rest = &rest[end.unwrap_or(rest.len())..];
    }
    let mut replaced = replacement.to_owned();
    if !rest.is_empty() || replaced.is_empty() {
        replaced.truncate(replacement.trim_end_matches('/').len());
        replaced.extend(["/", &rest[separator_bytes(rest.as_bytes())..]]);
    }
    replaced.extend(target.query().into_iter().flat_map(|query| ["?", query]));
    replaced
}

fn skip_separators(mut path: &str) -> &str {
    while let bytes @ 1.. = separator_bytes(path.as_bytes()) {
        path = &path[bytes..];
    }
    path
}

/// Returns the length of the separator of segments that `path` begins with, or 0.
fn separator_bytes(path: &[u8]) -> usize {
    match path {
        [b'/', ..] => 1,
        [b'%', b'2', b'f' | b'F', ..] => 3,
        _ => 0,
    }
}
