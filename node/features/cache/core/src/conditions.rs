//! Evaluates a client's conditions and range against a response (RFC 9110, sections 13 and 14).

use std::ops::Range;

use graticule_node_http::headers::Headers;
use http::StatusCode;

use crate::date;
use crate::directives::{members, number};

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
    for name in ["if-none-match", "if-modified-since", "if-range", "range"] {
        request.remove(name);
    }
}

/// Returns the requested part of a body, which is empty if the range is unsatisfiable. `None` stands for the whole
/// response, which is also the answer to several ranges.
pub(crate) fn range(request: &Headers, response: &Headers, length: usize) -> Option<Range<usize>> {
    let (unit, range) = request.get_only("range")?.split_at_checked(b"bytes=".len())?;
    let is_current = request.get("if-range").is_none_or(|validator| is_strong_match(validator, response));
    if !unit.eq_ignore_ascii_case(b"bytes=") || !is_current || length == 0 {
        return None;
    }
    let position = |digits| number(digits).map(|number| usize::try_from(number).unwrap_or(usize::MAX));
    let mut ends = range.trim_ascii().splitn(2, |byte| *byte == b'-');
    match (ends.next()?, ends.next()?) {
        ([], suffix) => Some(length.saturating_sub(position(suffix)?)..length),
        (first, []) => Some(position(first)?..length),
        (first, last) => {
            let first = position(first)?;
            let last = position(last).filter(|last| *last >= first)?;
            Some(first..last.saturating_add(1).min(length))
        }
    }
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
