//! Formats and parses IPv4 addresses, which every request needs several times.

use std::net::Ipv4Addr;

/// An IPv4 address in dotted-decimal notation.
pub struct Ipv4Text {
    text: [u8; BYTES_MAX],
    length: usize,
}

impl Ipv4Text {
    #[inline]
    pub fn new(address: Ipv4Addr) -> Self {
        let mut text = [0; BYTES_MAX];
        let mut length = 0;
        for octet in address.octets() {
            let (digits, bytes) = &OCTETS[usize::from(octet)];
            text[length..length + digits.len()].copy_from_slice(digits);
            // The remainder shows the compiler that the text has room.
            length += (*bytes % 4) as usize + 1;
        }
        Self { text, length: length - 1 }
    }

    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.text[..self.length]
    }
}

/// Parses an IPv4 address in dotted-decimal notation. Like the standard library, rejects leading zeros,
/// which some systems read as octal.
pub fn parse_ipv4(text: &[u8]) -> Option<Ipv4Addr> {
    split_ipv4(text).filter(|(_, rest)| rest.is_empty()).map(|(address, _)| address)
}

/// Returns the address at the beginning of `text` and what follows it, which may begin with a digit.
pub fn split_ipv4(text: &[u8]) -> Option<(Ipv4Addr, &[u8])> {
    let (first, rest) = split_octet(text)?;
    let (second, rest) = split_octet(rest.strip_prefix(b".")?)?;
    let (third, rest) = split_octet(rest.strip_prefix(b".")?)?;
    let (fourth, rest) = split_octet(rest.strip_prefix(b".")?)?;
    Some((Ipv4Addr::new(first, second, third, fourth), rest))
}

/// Returns the octet at the beginning of `text`, and what follows it. A leading zero is a whole octet.
#[inline]
fn split_octet(text: &[u8]) -> Option<(u8, &[u8])> {
    match text {
        [hundreds @ b'1'..=b'2', tens @ b'0'..=b'9', ones @ b'0'..=b'9', rest @ ..] => {
            Some((((hundreds - b'0') * 100).checked_add((tens - b'0') * 10 + (ones - b'0'))?, rest))
        }
        [tens @ b'1'..=b'9', ones @ b'0'..=b'9', rest @ ..] => {
            Some(((tens - b'0') * 10 + (ones - b'0'), rest))
        }
        [ones @ b'0'..=b'9', rest @ ..] => Some((ones - b'0', rest)),
        _ => None,
    }
}

/// The decimal digits of each octet, followed by a dot, and their number.
static OCTETS: [([u8; 4], u32); 256] = {
    let mut octets = [([0; 4], 0); 256];
    let mut octet = 0;
    while octet < octets.len() {
        let [hundreds, tens, ones] = [octet / 100, octet / 10 % 10, octet % 10];
        let [hundreds, tens, ones] = [b'0' + hundreds as u8, b'0' + tens as u8, b'0' + ones as u8];
        octets[octet] = match octet {
            0..10 => ([ones, b'.', 0, 0], 1),
            10..100 => ([tens, ones, b'.', 0], 2),
            _ => ([hundreds, tens, ones, b'.'], 3),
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

    #[test]
    fn every_number_of_up_to_four_digits_is_parsed_like_in_the_standard_library() {
        for (number, width) in (0..1_100).flat_map(|number| (1..=4).map(move |width| (number, width))) {
            for text in [format!("{number:0width$}.1.2.3"), format!("1.2.3.{number:0width$}")] {
                assert_eq!(parse_ipv4(text.as_bytes()), text.parse().ok(), "{text}");
            }
        }
    }

    proptest! {
        #[test]
        fn text_matches_standard_library(bits: u32) {
            let address = Ipv4Addr::from_bits(bits);
            let text = Ipv4Text::new(address);
            prop_assert_eq!(str::from_utf8(text.as_bytes()).unwrap(), address.to_string());
            prop_assert_eq!(parse_ipv4(text.as_bytes()), Some(address));
        }

        #[test]
        fn parser_matches_standard_library(text in "([0-9]{1,3}|[0-9.]{0,3})([.][0-9]{0,4}){0,4}[.: a]?") {
            prop_assert_eq!(parse_ipv4(text.as_bytes()), text.parse().ok());
        }
    }
}
