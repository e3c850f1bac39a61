//! Selects a content coding by `Accept-Encoding` (RFC 9110, section 12.5.3).

use graticule_node_http::headers::Headers;

use super::Encoding;

/// Returns the encoding with the highest weight, and of equal ones the first in `offered`. Returns `None`
/// if the client accepts none of them, or prefers no encoding.
pub(super) fn select(request: &Headers, offered: &[Encoding]) -> Option<Encoding> {
    let weight = weights(request);
    // Of several maximums, the last one is returned.
    offered
        .iter()
        .copied()
        .rev()
        .max_by_key(|encoding| weight(*encoding))
        .filter(|best| weight(*best).is_some())
}

/// Returns the encodings that the client accepts, in the default order.
pub fn accepted_encodings(request: &Headers) -> impl Iterator<Item = Encoding> {
    let weight = weights(request);
    Encoding::NAMES.iter().map(|(_, encoding)| *encoding).filter(move |encoding| weight(*encoding).is_some())
}

/// Returns the weight of each encoding that the client likes at least as much as none.
fn weights(request: &Headers) -> impl Fn(Encoding) -> Option<u16> {
    let mut named = [None; Encoding::NAMES.len()];
    let mut identity = None;
    let mut others = None;
    for element in request.elements("accept-encoding").take(CODINGS_MAX) {
        let mut parts = element.splitn(2, |byte| *byte == b';').map(<[u8]>::trim_ascii);
        let name = parts.next().unwrap_or_default();
        let slot = match encoding(name) {
            Some(encoding) => &mut named[encoding as usize],
            None if name.eq_ignore_ascii_case(b"identity") => &mut identity,
            None if name == b"*" => &mut others,
            None => continue,
        };
        // A malformed weight may have been meant as a refusal.
        slot.get_or_insert(parts.next().map_or(Some(WEIGHT_MAX), weight).unwrap_or(0));
    }
    let weight_min = identity.or(others).unwrap_or(0).max(1);
    move |encoding| named[encoding as usize].or(others).filter(|weight| *weight >= weight_min)
}

fn encoding(name: &[u8]) -> Option<Encoding> {
    let mut names = Encoding::NAMES.iter().chain(&[("x-gzip", Encoding::Gzip)]);
    names.find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes())).map(|(_, encoding)| *encoding)
}

/// Parses a parameter such as `q=0.5`, and returns it in thousandths.
fn weight(parameter: &[u8]) -> Option<u16> {
    let (whole, fraction) = match parameter {
        [b'q' | b'Q', b'=', whole] => (whole, &[][..]),
        [b'q' | b'Q', b'=', whole, b'.', fraction @ ..] if fraction.len() <= 3 => (whole, fraction),
        _ => return None,
    };
    let mut digits = std::iter::once(whole).chain(fraction).chain(b"000").take(4);
    let weight =
        digits.try_fold(0, |sum, digit| digit.is_ascii_digit().then(|| sum * 10 + u16::from(digit - b'0')));
    weight.filter(|weight| *weight <= WEIGHT_MAX)
}

const WEIGHT_MAX: u16 = 1_000;
/// Further codings in a request are ignored.
const CODINGS_MAX: usize = 32;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::policy::Compression;

    fn selected(lines: &str, offered: &[Encoding]) -> Option<Encoding> {
        let mut request = Headers::new();
        lines.lines().for_each(|line| request.append("accept-encoding", line));
        select(&request, offered)
    }

    #[test]
    fn highest_weight_wins_and_the_tenant_breaks_ties() {
        for (header, expected) in [
            ("", ""),
            ("deflate, identity", ""),
            ("gzip, deflate, br, zstd", "zstd"),
            ("gzip\nBR", "br"),
            ("x-gzip", "gzip"),
            ("br;q=0.9, gzip ; Q=0.901", "gzip"),
            (",, gzip;q=0.001,", "gzip"),
            ("gzip;q=1.000, br;q=1.", "br"),
            ("gzip;q=0, br;q=0.000", ""),
            ("gzip;q=0, gzip", ""),
            ("*", "zstd"),
            ("zstd;q=0, *", "br"),
            ("*;q=0, gzip;q=0.1", "gzip"),
            ("identity, gzip;q=0.5", ""),
            ("identity, gzip", "gzip"),
            ("zstd;q=1.5, br;q=high, gzip;q=0.5", "gzip"),
            ("gzip;q=0.0001, br;", ""),
        ] {
            let found = selected(header, &Compression::default().encodings);
            assert_eq!(found.map_or("", Encoding::name), expected, "{header}");
        }
        assert_eq!(selected("zstd, br, gzip", &[Encoding::Gzip, Encoding::Brotli]), Some(Encoding::Gzip));
    }

    proptest! {
        #[test]
        fn selected_encoding_is_offered_and_named(header in "(gzip|br|zstd|[*,; .019]|q=|\\PC){0,20}") {
            if let Some(encoding) = selected(&header, &[Encoding::Brotli]) {
                prop_assert_eq!(encoding, Encoding::Brotli);
                prop_assert!(header.to_ascii_lowercase().contains("br") || header.contains('*'));
            }
        }
    }
}
