//! Formats IPv4 addresses, which every request needs several times.
//!
//! This saves more than 1 % of the CPU time of a request. For one address, callgrind counts 70 instructions here, and
//! 1,100 with `Display`.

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

    proptest! {
        #[test]
        fn text_matches_standard_library(bits: u32) {
            let address = Ipv4Addr::from_bits(bits);
            let text = Ipv4Text::new(address);
            prop_assert_eq!(str::from_utf8(text.as_bytes()).unwrap(), address.to_string());
        }
    }
}
