//! The entity tags of compressed responses: the backend's with a suffix, which is removed again from preconditions.
//!
//! A weak tag would never match in `If-Match`. The suffix names the gateway, because backends that compress have
//! suffixes such as `-gzip` too.

use graticule_node_http::headers::Headers;

use super::Encoding;

/// Gives the backend's tags back to the preconditions of a request.
pub fn restore_entity_tags(request: &mut Headers) {
    // The client has compressed bytes, which no range of the backend's continues. So it gets the whole content.
    if request.contains("range")
        && request.get_all("if-range").chain(request.get_all("if-match")).any(has_suffix)
    {
        request.remove("range");
        request.remove("if-range");
    }
    // `If` belongs to WebDAV (RFC 4918, section 10.4).
    for name in ["if-match", "if-none-match", "if"] {
        request.map_values(name, |line| {
            let restored = pieces(line).map(|piece| split_suffix(piece).map_or(piece, |(tag, _)| tag));
            has_suffix(line).then(|| restored.collect::<Vec<_>>().join(&b'"'))
        });
    }
}

/// Adds the suffix to the strong tag of a response. A weak tag is valid for all encodings.
pub(super) fn mark(encoding: Encoding, response: &mut Headers) {
    match response.get("etag") {
        Some([b'"', tag @ .., b'"']) => {
            response.insert("etag", [b"\"", tag, SUFFIX, encoding.name().as_bytes(), b"\""].concat());
        }
        None | Some([b'W', b'/', ..]) => {}
        Some(_) => response.remove("etag"),
    }
}

/// Returns whether `If-None-Match` has the tag of a backend's response with the suffix for `encoding`.
pub(super) fn is_revalidated(request: &Headers, response: &Headers, encoding: Encoding) -> bool {
    let Some([b'"', tag @ .., b'"']) = response.get("etag") else { return false };
    request
        .get_all("if-none-match")
        .flat_map(pieces)
        .any(|piece| split_suffix(piece) == Some((tag, encoding)))
}

fn has_suffix(line: &[u8]) -> bool {
    pieces(line).any(|piece| split_suffix(piece).is_some())
}

/// Splits a line into tags without their quotes, and the text around them. Tags can contain commas, but no quotes.
fn pieces(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(|byte| *byte == b'"')
}

/// Returns the backend's tag and the encoding, if a tag without quotes has a suffix.
fn split_suffix(tag: &[u8]) -> Option<(&[u8], Encoding)> {
    Encoding::NAMES.iter().find_map(|(name, encoding)| {
        Some((tag.strip_suffix(name.as_bytes())?.strip_suffix(SUFFIX)?, *encoding))
    })
}

/// Precedes the name of the encoding.
const SUFFIX: &[u8] = b"-graticule-";
