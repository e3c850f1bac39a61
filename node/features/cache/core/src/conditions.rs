//! Evaluates a client's conditions and range against a response (RFC 9110, sections 13 and 14).

use std::ops::Range;

use graticule_node_http::headers::Headers;
use http::StatusCode;

use crate::date;
use crate::directives::members;
use crate::range::ByteRange;

/// Returns whether the client has the response already.
pub fn is_not_modified(request: &Headers, status: StatusCode, response: &Headers) -> bool {
    if !status.is_success() {
        return false;
    }
    if request.contains("if-none-match") {
        let current = response.get("etag").map(opaque_tag);
        return members(request, "if-none-match").any(|tag| tag == b"*" || Some(opaque_tag(tag)) == current);
    }
    request.get_only("if-modified-since").and_then(date::parse).is_some_and(|since| {
        let modified = response.get("last-modified").or_else(|| response.get("date"));
        modified.and_then(date::parse).is_some_and(|modified| modified <= since)
    })
}

/// Removes the headers that describe a body, which a response with status 304 does not have.
pub fn to_not_modified(response: &mut Headers) {
    response.retain(|name, _| {
        !matches!(
            name,
            b"content-length"
                | b"content-type"
                | b"content-encoding"
                | b"content-language"
                | b"content-range"
        )
    });
}

/// Turns a request into one for the whole response.
pub fn remove_conditions(request: &mut Headers) {
    for name in CONDITIONS {
        request.remove(name);
    }
}

/// Returns whether a request may get less than the whole response.
pub fn has_conditions(request: &Headers) -> bool {
    CONDITIONS.iter().any(|name| request.contains(name))
}

/// Returns whether a response with status 304 is about the `stored` one (RFC 9111, section 4.3.4).
pub(crate) fn is_same_version(stored: &Headers, not_modified: &Headers) -> bool {
    let both = |name| stored.get(name).zip(not_modified.get(name));
    match both("etag") {
        Some((old, new)) if opaque_tag(old) != opaque_tag(new) => false,
        Some((old, _)) if !old.starts_with(b"W/") => true,
        _ => both("last-modified").is_none_or(|(old, new)| date::parse(old) == date::parse(new)),
    }
}

/// Returns the requested part of a body, which is empty if the range is unsatisfiable. `None` stands for the whole
/// response, which is also the answer to several ranges.
pub fn requested_range(request: &Headers, response: &Headers, length: usize) -> Option<Range<usize>> {
    let range = ByteRange::of(request)?;
    let is_current = request.get("if-range").is_none_or(|validator| is_strong_match(validator, response));
    (is_current && length > 0).then(|| range.within(length))
}

fn is_strong_match(validator: &[u8], response: &Headers) -> bool {
    if validator.starts_with(b"\"") {
        return response.get("etag") == Some(validator);
    }
    // Content can change twice within the second in which it is sent.
    response.get("last-modified") == Some(validator) && response.get("date") != Some(validator)
}

fn opaque_tag(tag: &[u8]) -> &[u8] {
    tag.strip_prefix(b"W/").unwrap_or(tag)
}

pub(crate) const CONDITIONS: [&str; 4] = ["if-none-match", "if-modified-since", "if-range", "range"];
