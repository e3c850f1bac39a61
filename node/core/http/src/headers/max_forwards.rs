//! `Max-Forwards`, which limits the intermediaries of OPTIONS and TRACE requests (RFC 9110, section 7.6.2).

use graticule_node_base::text::parse_decimal;
use http::Method;

use super::Headers;

/// Counts the mesh as one intermediary, whatever the number of nodes. Returns whether the request may be forwarded.
#[inline]
pub fn count_forward(method: &Method, headers: &mut Headers) -> bool {
    if !matches!(*method, Method::OPTIONS | Method::TRACE) {
        return true;
    }
    match headers.get_only(NAME).and_then(parse_decimal) {
        Some(0) => return false,
        Some(forwards) => headers.insert(NAME, (forwards - 1).to_string()),
        None => {}
    }
    true
}

const NAME: &str = "max-forwards";
