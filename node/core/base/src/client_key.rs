//! Maps client addresses to the keys under which their slots are counted.

use std::net::{IpAddr, Ipv6Addr};

/// Identifies a client by its IPv4 address, or by the /64 prefix of its IPv6 address, because one host
/// can use a whole /64.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientKey(u64);

impl ClientKey {
    /// Returns the key of the client at `address`.
    pub fn of(address: IpAddr) -> Self {
        match address.to_canonical() {
            // These keys do not collide with those of IPv6 clients: only local addresses have a /64
            // prefix that fits into 32 bits.
            IpAddr::V4(address) => Self(address.to_bits().into()),
            IpAddr::V6(address) if address.segments()[..6] == NAT64_PREFIX => {
                Self((address.to_bits() as u32).into())
            }
            IpAddr::V6(address) => Self((address.to_bits() >> u64::BITS) as u64),
        }
    }

    #[inline]
    pub fn number(self) -> u64 {
        self.0
    }
}

/// The NAT64 prefix `64:ff9b::/96` (RFC 6052). Clients behind such a translator are identified by their
/// IPv4 addresses.
const NAT64_PREFIX: [u16; 6] = {
    let [a, b, c, d, e, f, ..] = Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0).segments();
    [a, b, c, d, e, f]
};

#[cfg(test)]
mod tests {
    use super::*;

    fn key(address: &str) -> ClientKey {
        ClientKey::of(address.parse().unwrap())
    }

    #[test]
    fn mapped_and_translated_ipv4_addresses_are_the_same_client() {
        assert_eq!(key("192.0.2.1"), key("::ffff:192.0.2.1"));
        assert_eq!(key("192.0.2.1"), key("64:ff9b::192.0.2.1"));
        assert_ne!(key("192.0.2.1"), key("192.0.2.2"));
        assert_ne!(key("64:ff9b::192.0.2.1"), key("64:ff9b::192.0.2.2"));
    }

    #[test]
    fn ipv6_addresses_of_one_64_prefix_are_the_same_client() {
        assert_eq!(key("2001:db8:0:1::1"), key("2001:db8:0:1:ffff:ffff:ffff:ffff"));
        assert_ne!(key("2001:db8:0:1::1"), key("2001:db8:0:2::1"));
        assert_ne!(key("::1"), key("127.0.0.1"));
    }
}
