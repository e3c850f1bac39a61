//! Parses the addresses that a header lists, from the last proxy back to the client.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::forwarded::{self, Element};
use super::{ADDRESS_LIST_BYTES_MAX, ADDRESSES_MAX, Headers};

/// Returns the last addresses in all lines of `X-Forwarded-For`, from right to left. The length of the list does not
/// matter: a client could otherwise make itself unknown with a long one, and so escape a denylist.
pub(super) fn x_forwarded_for(headers: &Headers) -> impl Iterator<Item = Option<IpAddr>> {
    let lines = headers.get_all("x-forwarded-for").rev();
    let elements = lines.flat_map(|line| line.rsplit(|byte| *byte == b','));
    elements.take(ELEMENTS_READ_MAX).map(|element| loose_address(element.trim_ascii()))
}

/// Returns whether a received list has at least one line and is within the limits.
pub(super) fn is_within_limits<'h>(lines: impl Iterator<Item = &'h [u8]> + Clone) -> bool {
    let (count, bytes) = lines.clone().fold((0, 0), |(count, bytes), line| (count + 1, bytes + line.len()));
    // Elements are separated by commas, so a short list cannot have too many.
    if count + bytes <= ADDRESSES_MAX {
        return count > 0;
    }
    let commas: usize = lines.flatten().map(|byte| usize::from(*byte == b',')).sum();
    bytes <= ADDRESS_LIST_BYTES_MAX && count + commas <= ADDRESSES_MAX
}

/// Like [`x_forwarded_for`], for the elements of `Forwarded`. A malformed one is `None`.
pub(super) fn forwarded(headers: &Headers) -> impl Iterator<Item = Option<Element>> {
    headers.get_all("forwarded").rev().flat_map(forwarded::elements).take(ELEMENTS_READ_MAX)
}

/// Returns the senders in [`forwarded`]; `None` for an element without an address.
pub(super) fn forwarded_for(headers: &Headers) -> impl Iterator<Item = Option<IpAddr>> {
    forwarded(headers).map(|element| element?.address())
}

/// Returns whether a received `Forwarded` is within the limits, and has only valid elements, and at least one.
pub(super) fn is_valid_forwarded(headers: &Headers) -> bool {
    let mut elements = forwarded(headers).peekable();
    is_within_limits(headers.get_all("forwarded"))
        && elements.peek().is_some()
        && elements.all(|element| element.is_some())
}

impl Element {
    /// Returns the address of the sender (`for`), if it is one and not an obfuscated name or `unknown`.
    pub(super) fn address(&self) -> Option<IpAddr> {
        loose_address(self.node.as_deref()?)
    }
}

/// Returns the address in a header that contains nothing else. The last line counts, because some proxies, such as
/// `HAProxy`, add theirs after those of the client.
pub(super) fn single_address(headers: &Headers, name: &str) -> Option<IpAddr> {
    loose_address(headers.get_all(name).next_back()?.trim_ascii())
}

/// The longest list that is forwarded, and the peer that the edge node has appended to it.
const ELEMENTS_READ_MAX: usize = ADDRESSES_MAX + 1;

/// Parses an address in any form that is common in `X-Forwarded-For`: with or without port, IPv6 with or
/// without brackets.
fn loose_address(text: &[u8]) -> Option<IpAddr> {
    if let Ok(address) = str::from_utf8(text).ok()?.parse() {
        return Some(IpAddr::V4(address));
    }
    let is_v6 = text.iter().filter(|byte| **byte == b':').nth(1).is_some();
    if is_v6 { bare_v6(text).or_else(|| strict_address(text)) } else { strict_address(text) }
}

/// Parses an address in the form of RFC 7239: IPv6 in brackets, a port allowed.
fn strict_address(text: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(text).ok()?;
    if let Some(rest) = text.strip_prefix('[') {
        let (address, port) = rest.split_once(']')?;
        return if is_port_suffix(port) { bare_v6(address.as_bytes()) } else { None };
    }
    let (address, port) = text.split_at(text.bytes().position(|byte| byte == b':').unwrap_or(text.len()));
    let address: Ipv4Addr = address.parse().ok()?;
    is_port_suffix(port).then_some(IpAddr::V4(address))
}

/// Parses an IPv6 address without zone. Converts an IPv4-mapped address to IPv4.
fn bare_v6(text: &[u8]) -> Option<IpAddr> {
    let address: Ipv6Addr = std::str::from_utf8(text).ok()?.parse().ok()?;
    Some(IpAddr::V6(address).to_canonical())
}

/// Returns whether the text is empty, or `:` and a port number, or `:_` and an obfuscated port.
fn is_port_suffix(text: &str) -> bool {
    let Some(port) = text.strip_prefix(':') else { return text.is_empty() };
    match port.strip_prefix('_') {
        Some(hidden) => !hidden.is_empty() && hidden.bytes().all(is_hidden_byte),
        None => port.bytes().all(|byte| byte.is_ascii_digit()) && port.parse::<u16>().is_ok(),
    }
}

fn is_hidden_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"._-".contains(&byte)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn addresses_are_parsed_with_ports_and_brackets() {
        for (text, expected) in [
            ("192.0.2.1", "192.0.2.1"),
            ("192.0.2.1:1", "192.0.2.1"),
            ("192.0.2.1:65535", "192.0.2.1"),
            ("[2001:db8::1]", "2001:db8::1"),
            ("[2001:db8::1]:443", "2001:db8::1"),
            ("[::ffff:192.0.2.1]", "192.0.2.1"),
            ("192.0.2.1:_hidden", "192.0.2.1"),
        ] {
            assert_eq!(strict_address(text.as_bytes()), Some(ip(expected)), "{text}");
            assert_eq!(loose_address(text.as_bytes()), Some(ip(expected)), "{text}");
        }
    }

    #[test]
    fn ipv6_without_brackets_is_not_valid_in_rfc_7239() {
        for (text, expected) in [("2001:db8::1", "2001:db8::1"), ("::ffff:192.0.2.1", "192.0.2.1")] {
            assert_eq!(loose_address(text.as_bytes()), Some(ip(expected)));
            assert_eq!(strict_address(text.as_bytes()), None);
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for text in [
            "",
            "unknown",
            "_hidden",
            "localhost",
            "192.0.2",
            "192.0.2.1.5",
            "192.0.2.256",
            "192.0.02.1",
            "0x7f.0.0.1",
            "3221225985",
            "192.0.2.1:",
            "192.0.2.1:65536",
            "192.0.2.1:+1",
            "192.0.2.1:1:1",
            "192.0.2.1 ",
            "192.0.2.1%1",
            "[2001:db8::1",
            "2001:db8::1]",
            "[2001:db8::1]443",
            "[2001:db8::1]:",
            "[192.0.2.1]",
            "[[::1]]",
            "[fe80::1%eth0]",
            "fe80::1%eth0",
            "fe80::1%1",
            "[fe80::1%1]:80",
            "192.0.2.1/32",
            "[]",
            ":80",
            "192.0.2.1:_",
            "192.0.2.1:_a b",
            "\u{0661}92.0.2.1",
        ] {
            assert_eq!(loose_address(text.as_bytes()), None, "{text:?}");
        }
        assert_eq!(loose_address(b"\xff"), None);
    }

    proptest! {
        #[test]
        fn addresses_round_trip(bits in any::<u128>(), v4 in any::<u32>(), port in any::<u16>()) {
            let six = IpAddr::V6(Ipv6Addr::from_bits(bits)).to_canonical();
            let written = Ipv6Addr::from_bits(bits);
            prop_assert_eq!(loose_address(written.to_string().as_bytes()), Some(six));
            prop_assert_eq!(strict_address(format!("[{written}]:{port}").as_bytes()), Some(six));
            let four = Ipv4Addr::from_bits(v4);
            prop_assert_eq!(strict_address(format!("{four}:{port}").as_bytes()), Some(IpAddr::V4(four)));
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in prop_oneof!["[0-9a-f:.\\[\\]_%]{0,30}", ".{0,30}"]) {
            let strict = strict_address(text.as_bytes());
            prop_assert!(strict.is_none() || loose_address(text.as_bytes()) == strict);
        }
    }
}
