//! Creates headers from pairs and from the map of the `http` crate, and converts them back.

use bytes::Bytes;
use http::header::InvalidHeaderName;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::line::{LINE_END, SEPARATOR};
use super::{ADDED_BYTES, ADDED_LINES, Headers};

impl<N: AsRef<str>, V: AsRef<[u8]>> FromIterator<(N, V)> for Headers {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(lines: I) -> Self {
        let mut headers = Self::new();
        for (name, value) in lines {
            headers.append(name, value);
        }
        headers
    }
}

impl From<&HeaderMap> for Headers {
    fn from(map: &HeaderMap) -> Self {
        let bytes = map
            .iter()
            .map(|(name, value)| name.as_str().len() + value.len() + SEPARATOR.len() + LINE_END.len());
        let mut headers = Self::with_capacity(map.len() + ADDED_LINES, bytes.sum::<usize>() + ADDED_BYTES);
        map.iter().for_each(|(name, value)| headers.append_valid(name.as_ref(), value.as_bytes()));
        headers
    }
}

impl From<&Headers> for HeaderMap {
    fn from(headers: &Headers) -> Self {
        let mut map = Self::with_capacity(headers.len());
        // All values share one allocation.
        let text = Bytes::copy_from_slice(&headers.storage.text);
        for line in &headers.storage.lines {
            let value = HeaderValue::from_maybe_shared(text.slice(line.value_place()));
            // Both are valid: they were parsed, or written by this node.
            if let (Ok(name), Ok(mut value)) = (header_name(line.name(&headers.storage.text)), value) {
                value.set_sensitive(is_unique(&name));
                map.append(name, value);
            }
        }
        map
    }
}

/// Parses a name. The library would allocate those that the edge adds to responses, because it does not know them.
fn header_name(name: &[u8]) -> Result<HeaderName, InvalidHeaderName> {
    match name {
        b"proxy-status" => Ok(const { HeaderName::from_static("proxy-status") }),
        b"x-request-id" => Ok(const { HeaderName::from_static("x-request-id") }),
        b"x-graticule-region" => Ok(const { HeaderName::from_static("x-graticule-region") }),
        _ => HeaderName::from_bytes(name),
    }
}

/// Returns whether a header has another value in each message. HPACK's table would fill up with them, and the encoder would
/// compare each new value with all of those. It leaves out values that are marked as sensitive.
fn is_unique(name: &HeaderName) -> bool {
    matches!(name.as_str(), "x-request-id" | "traceparent" | "ratelimit")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_values_that_never_repeat_stay_out_of_the_table_of_hpack() {
        let map =
            HeaderMap::from(&Headers::from_iter([("X-Request-Id", "7d2e"), ("x-graticule-region", "eu")]));
        assert!(map["x-request-id"].is_sensitive());
        assert!(!map["x-graticule-region"].is_sensitive());
    }

    proptest! {
        #[test]
        fn headers_round_trip_through_a_header_map(lines in prop::collection::vec(("[a-c]{1,2}|proxy-status|x-graticule-region", "[ -~]{0,9}"), 0..12)) {
            let headers = Headers::from_iter(lines);
            prop_assert_eq!(Headers::from(&HeaderMap::from(&headers)), headers);
        }
    }
}
