//! Formats, parses, hashes and searches text.

use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

mod ipv4;
mod simd;

pub use ipv4::Ipv4Text;
/// The hasher for maps that only documents add keys to. It has no secret, so clients could make other maps slow.
pub use rustc_hash::FxHasher as TextHasher;
pub use simd::{
    BLOCK_BYTES, hex_digits, is_plain_json, lower_case_name_bytes, make_name_lower_case, visible_bytes,
};

/// Returns a hash of a text. It is not secret, so a client can find texts with the same hash.
#[inline]
pub fn text_hash(text: &[u8]) -> u64 {
    rustc_hash::FxBuildHasher.hash_one(text)
}

/// Returns a well-mixed hash that is the same in all threads and processes of one build. It is not secret either.
#[inline]
pub fn sip_hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Parses a number that consists of at least one decimal digit, and nothing else.
#[inline]
pub fn parse_decimal(digits: &[u8]) -> Option<u64> {
    // `str::parse` accepts a leading `+`, which HTTP does not.
    if digits.starts_with(b"+") {
        return None;
    }
    str::from_utf8(digits).ok()?.parse().ok()
}

/// Returns whether a number reads both as thousands and as a fraction with a needless zero, as `1.000` and `2.500` do.
pub fn is_ambiguous_number(text: &str) -> bool {
    let Some((whole, [b'0'..=b'9', b'0'..=b'9', b'0'])) =
        text.split_once('.').map(|(whole, fraction)| (whole, fraction.as_bytes()))
    else {
        return false;
    };
    matches!(parse_decimal(whole.as_bytes()), Some(1..1_000))
}

/// Displays bytes as hexadecimal digits in lower case.
#[derive(Debug, Clone, Copy)]
pub struct Hex<'b>(pub &'b [u8]);

impl fmt::Display for Hex<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&to_hex(self.0))
    }
}

/// Returns bytes as hexadecimal digits in lower case.
pub fn to_hex(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        text.extend([byte >> 4, byte & 15].map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])));
    }
    text
}

/// Parses exactly N bytes written as hexadecimal digits.
pub fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    fill_from_hex([0; N], text)
}

/// Parses any number of bytes written as hexadecimal digits.
pub fn decode_hex(text: &str) -> Option<Vec<u8>> {
    fill_from_hex(vec![0; text.len() / 2], text)
}

fn fill_from_hex<B: AsMut<[u8]>>(mut bytes: B, text: &str) -> Option<B> {
    if text.len() != 2 * bytes.as_mut().len() {
        return None;
    }
    for (byte, [high, low]) in bytes.as_mut().iter_mut().zip(text.as_bytes().as_chunks::<2>().0) {
        let digit = |digit: &u8| char::from(*digit).to_digit(16);
        *byte = (digit(high)? * 16 + digit(low)?) as u8;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_has_two_hexadecimal_digits() {
        assert_eq!(Hex(&[0, 10, 255]).to_string(), "000aff");
        assert_eq!(from_hex("000aFF"), Some([0, 10, 255]));
        assert_eq!(from_hex::<2>("000aff"), None);
        assert_eq!(decode_hex("000aFF"), Some(vec![0, 10, 255]));
        for invalid in ["0", "000", "0g", "+1", "\u{e4}"] {
            assert_eq!(decode_hex(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn decimal_numbers_have_only_digits_and_fit_into_64_bits() {
        for valid in ["0", "007", "9999999999999999999", "18446744073709551615", "000000000000000000000001"] {
            assert_eq!(parse_decimal(valid.as_bytes()), Some(valid.parse().unwrap()), "{valid}");
        }
        for invalid in
            ["", "+1", "-1", " 1", "1 ", "1,1", "0x1", "18446744073709551616", "0000000000000000000a"]
        {
            assert_eq!(parse_decimal(invalid.as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn point_is_ambiguous_only_where_it_could_separate_round_thousands() {
        for text in ["1.000", "2.500", "999.990"] {
            assert!(is_ambiguous_number(text), "{text}");
        }
        for text in ["1000", "1.0", "25.50", "1.125", "0.500", "1000.000", "1.0000", "v1.000", "10.100.0.1"] {
            assert!(!is_ambiguous_number(text), "{text}");
        }
    }
}
