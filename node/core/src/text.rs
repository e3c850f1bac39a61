//! Formats, parses and searches text: hexadecimal digits, and what has to be faster than in the standard
//! library.

use std::fmt;
use std::hash::Hasher;
use std::net::Ipv4Addr;

/// An IPv4 address in dotted-decimal notation.
pub(crate) struct Ipv4Text {
    text: [u8; BYTES_MAX],
    length: usize,
}

impl Ipv4Text {
    pub(crate) fn new(address: Ipv4Addr) -> Self {
        let (mut text, mut length) = ([0; BYTES_MAX], 0);
        for octet in address.octets() {
            let (digits, bytes) = &OCTETS[usize::from(octet)];
            text[length..length + digits.len()].copy_from_slice(digits);
            length += bytes;
        }
        Self { text, length: length - 1 }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.text[..self.length]
    }
}

/// Parses an IPv4 address in dotted-decimal notation. Like the standard library, rejects leading zeros,
/// which some systems read as octal.
pub(crate) fn parse_ipv4(text: &[u8]) -> Option<Ipv4Addr> {
    let (mut octets, mut at) = ([0; 4], 0);
    let mut octet: Option<u8> = None;
    for byte in text {
        octet = match (byte, octet) {
            (b'0'..=b'9', None) => Some(byte - b'0'),
            (b'0'..=b'9', Some(1..)) => Some(octet?.checked_mul(10)?.checked_add(byte - b'0')?),
            (b'.', Some(complete)) if at < 3 => {
                octets[at] = complete;
                at += 1;
                None
            }
            _ => return None,
        };
    }
    octets[3] = octet?;
    (at == 3).then_some(Ipv4Addr::from(octets))
}

/// Returns how many bytes at the beginning of `text` are ASCII characters from `lowest`, which is a
/// space or `!`, to `~`. Compares eight bytes at a time.
#[inline]
pub(crate) fn visible_bytes(text: &[u8], lowest: u8) -> usize {
    let (words, rest) = text.as_chunks::<WORD_BYTES>();
    for (at, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        // Sets the highest bit of bytes below `lowest` and above `~`. What is carried over only affects
        // later bytes.
        let others =
            (word.wrapping_sub(ONES * u64::from(lowest)) | word.wrapping_add(ONES) | word) & HIGH_BITS;
        if others != 0 {
            return at * WORD_BYTES + others.trailing_zeros() as usize / 8;
        }
    }
    let is_visible = |byte: &&u8| (lowest..=b'~').contains(*byte);
    text.len() - rest.len() + rest.iter().take_while(is_visible).count()
}

/// Returns a hash of a text. It is not secret, so a client can find texts with the same hash.
pub(crate) fn text_hash(text: &[u8]) -> u64 {
    let (words, rest) = text.as_chunks::<WORD_BYTES>();
    let mix = |hash: u64, word: u64| (hash.rotate_left(5) ^ word).wrapping_mul(MIXER);
    let hash = words.iter().fold(0, |hash, word| mix(hash, u64::from_le_bytes(*word)));
    mix(hash, rest.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)))
}

/// Writes bytes as hexadecimal digits.
pub(crate) fn write_hex(bytes: &[u8], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
}

/// Parses exactly N bytes written as hexadecimal digits.
pub(crate) fn from_hex<const N: usize>(text: &str) -> Option<[u8; N]> {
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
pub(crate) struct TextHasher(u64);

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
pub(crate) const WORD_BYTES: usize = 8;
/// A word with 1 in each byte.
pub(crate) const ONES: u64 = u64::from_ne_bytes([1; WORD_BYTES]);
/// A word with the highest bit of each byte.
pub(crate) const HIGH_BITS: u64 = 0x80 * ONES;

/// The decimal digits of each octet followed by a dot, and their total length.
static OCTETS: [([u8; 4], usize); 256] = {
    let mut octets = [([0; 4], 0); 256];
    let mut octet = 0;
    while octet < octets.len() {
        let [hundreds, tens, ones] = [octet / 100, octet / 10 % 10, octet % 10];
        let [hundreds, tens, ones] = [b'0' + hundreds as u8, b'0' + tens as u8, b'0' + ones as u8];
        octets[octet] = match octet {
            0..10 => ([ones, b'.', 0, 0], 2),
            10..100 => ([tens, ones, b'.', 0], 3),
            _ => ([hundreds, tens, ones, b'.'], 4),
        };
        octet += 1;
    }
    octets
};

/// The length of `255.255.255.255.`
const BYTES_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn text_matches_standard_library(bits: u32) {
            let address = Ipv4Addr::from_bits(bits);
            let text = Ipv4Text::new(address);
            prop_assert_eq!(str::from_utf8(text.as_bytes()).unwrap(), address.to_string());
            prop_assert_eq!(parse_ipv4(text.as_bytes()), Some(address));
        }

        #[test]
        fn visible_bytes_end_at_the_first_other_byte(text in prop::collection::vec(any::<u8>(), 0..40), prefix in "[ -~]{0,20}") {
            let text = [prefix.into_bytes(), text].concat();
            for lowest in [b' ', b'!'] {
                let expected = text.iter().position(|byte| !(lowest..=b'~').contains(byte)).unwrap_or(text.len());
                prop_assert_eq!(visible_bytes(&text, lowest), expected);
            }
        }

        #[test]
        fn parser_matches_standard_library(text in "([0-9]{1,3}|[0-9.]{0,3})([.][0-9]{0,4}){0,4}[.: a]?") {
            prop_assert_eq!(parse_ipv4(text.as_bytes()), text.parse().ok());
        }
    }
}
