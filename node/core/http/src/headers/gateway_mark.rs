//! The header that marks every request that a node sends, so that admin APIs can refuse it.
//!
//! `Via` cannot serve as the mark, because an operator's own reverse proxy adds it too. The mark is added when a
//! head is written, after all rules of the tenant.

use bytes::BytesMut;
use http::{HeaderMap, HeaderName, HeaderValue};

/// Marks a request that the HTTP library writes.
#[inline]
pub fn add(headers: &mut HeaderMap) {
    headers.insert(NAME, VALUE);
}

/// Marks the complete HTTP/1.1 head at the end of `output`.
#[inline]
pub fn add_to_head(output: &mut BytesMut) {
    debug_assert!(output.ends_with(b"\r\n\r\n"));
    output.truncate(output.len().saturating_sub(2));
    output.extend_from_slice(END_OF_HEAD);
}

/// Returns whether a request is marked, with any value.
pub fn is_in(headers: &HeaderMap) -> bool {
    headers.contains_key(NAME)
}

pub const NAME: HeaderName = HeaderName::from_static("x-graticule-gateway");
pub const VALUE: HeaderValue = HeaderValue::from_static("1");
const END_OF_HEAD: &[u8] = b"x-graticule-gateway: 1\r\n\r\n";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_head_gets_the_same_mark_as_a_header_map() {
        let mut headers = HeaderMap::new();
        assert!(!is_in(&headers));
        add(&mut headers);
        assert!(is_in(&headers));
        let (name, value) = headers.iter().next().unwrap();
        let mut head = BytesMut::from("GET / HTTP/1.1\r\nhost: a\r\n\r\n");
        add_to_head(&mut head);
        let expected = format!("GET / HTTP/1.1\r\nhost: a\r\n{name}: {}\r\n\r\n", value.to_str().unwrap());
        assert_eq!(head, expected.as_bytes());
    }
}
