//! Formats, parses and searches text: hexadecimal digits, and what has to be faster than in the standard
//! library.

use std::fmt;
use std::hash::Hasher;

mod ipv4;
mod simd;

pub use ipv4::{Ipv4Text, parse_ipv4, split_ipv4};
pub use simd::{
    BLOCK_BYTES, hex_digits, is_plain_json, lower_case_name_bytes, make_name_lower_case, visible_bytes,
};

/// Returns a hash of a text. It is not secret, so a client can find texts with the same hash.
pub fn text_hash(text: &[u8]) -> u64 {
    let (words, rest) = text.as_chunks::<WORD_BYTES>();
    let mix = |hash: u64, word: u64| (hash.rotate_left(5) ^ word).wrapping_mul(MIXER);
    let hash = words.iter().fold(0, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    mix(hash, rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
}

/// Returns whether two texts are equal. Those as long as most header names are compared without a call.
#[inline]
pub fn is_same_text(one: &[u8], other: &[u8]) -> bool {
    let length = one.len();
    match length {
        _ if length != other.len() => false,
        8..=16 => one[..8] == other[..8] && one[length - 8..] == other[length - 8..],
        4..8 => one[..4] == other[..4] && one[length - 4..] == other[length - 4..],
        _ => one == other,
    }
}

/// Parses a number that consists of at least one decimal digit, and nothing else.
#[inline]
pub fn parse_decimal(digits: &[u8]) -> Option<u64> {
    let digit = |byte: &u8| byte.is_ascii_digit().then(|| u64::from(byte - b'0'));
    // Numbers of up to 19 digits cannot overflow, which saves two checks for each of them.
    match digits.len() {
        0 => None,
        1..=19 => digits.iter().try_fold(0, |number, byte| Some(number * 10 + digit(byte)?)),
        _ => digits.iter().try_fold(0, |number: u64, byte| number.checked_mul(10)?.checked_add(digit(byte)?)),
    }
}

/// Writes bytes as hexadecimal digits.
pub fn write_hex(bytes: &[u8], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
}

/// Parses exactly N bytes written as hexadecimal digits.
pub fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    let (pairs, []) = text.as_bytes().as_chunks::<2>() else { return None };
    if pairs.len() != N {
        return None;
    }
    for (byte, [high, low]) in bytes.iter_mut().zip(pairs) {
        let digit = |digit: &u8| char::from(*digit).to_digit(16);
        *byte = (digit(high)? * 16 + digit(low)?) as u8;
    }
    Some(bytes)
}

/// Hashes the keys of maps that only documents add keys to, so that clients cannot make them slow.
#[derive(Debug, Clone, Default)]
pub struct TextHasher(u64);

impl Hasher for TextHasher {
    fn write(&mut self, text: &[u8]) {
        self.0 = self.0.wrapping_mul(MIXER) ^ text_hash(text);
    }

    /// Called with a constant after each string.
    fn write_u8(&mut self, _: u8) {}

    fn finish(&self) -> u64 {
        // Maps use the lowest and the highest bits.
        self.0 ^ self.0 >> 32
    }
}

/// 2^64 divided by the golden ratio.
const MIXER: u64 = 0x9e37_79b9_7f4a_7c15;
/// The number of bytes that are processed at once.
pub const WORD_BYTES: usize = 8;
/// A word with 1 in each byte.
pub const ONES: u64 = u64::from_ne_bytes([1; WORD_BYTES]);
/// A word with the highest bit of each byte.
pub const HIGH_BITS: u64 = 0x80 * ONES;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_differ_by_any_byte_and_by_their_length() {
        for length in 0..20 {
            let text = vec![b'a'; length];
            assert!(is_same_text(&text, &text.clone()));
            assert!(!is_same_text(&text, &vec![b'a'; length + 1]));
            for at in 0..length {
                let mut other = text.clone();
                other[at] = b'b';
                assert!(!is_same_text(&text, &other), "{at} of {length}");
            }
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
}
