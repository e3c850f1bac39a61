//! How large the packets of tunnels may become. All sizes are those of UDP payloads, unless they are called MTU.

use std::net::IpAddr;

use crate::detour::ENVELOPE_BYTES;

/// Returns the size up to which a tunnel to `peer` searches. It leaves room for the envelope of a detour.
///
/// Every size that fails costs the search three round trips, so it includes jumbo frames only if the `route_mtu` of this
/// machine does.
pub fn searched_bytes_max(peer: IpAddr, route_mtu: Option<u32>) -> u16 {
    let mtu = route_mtu.unwrap_or_default().clamp(ETHERNET_MTU.into(), JUMBO_MTU.into()) as u16;
    let header_bytes = if peer.to_canonical().is_ipv4() { IPV4_HEADER_BYTES } else { IPV6_HEADER_BYTES };
    mtu - header_bytes - ENVELOPE_BYTES as u16
}

/// The largest packet without jumbo frames.
pub const ORDINARY_BYTES_MAX: u16 = ETHERNET_MTU - IPV4_HEADER_BYTES - ENVELOPE_BYTES as u16;
/// The largest datagram at the port of a worker.
pub const DATAGRAM_BYTES_MAX: u16 = JUMBO_MTU - IPV4_HEADER_BYTES;
const ETHERNET_MTU: u16 = 1_500;
const JUMBO_MTU: u16 = 9_000;
/// The headers of IP and UDP.
const IPV4_HEADER_BYTES: u16 = 20 + 8;
const IPV6_HEADER_BYTES: u16 = 40 + 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_ends_at_the_mtu_of_the_route_between_1500_and_9000_bytes() {
        let route_mtus = [None, Some(1_280), Some(1_500), Some(8_500), Some(9_001), Some(65_536)];
        let sizes = |peer: &str| route_mtus.map(|mtu| searched_bytes_max(peer.parse().unwrap(), mtu));
        assert_eq!(sizes("192.0.2.1"), [1_452, 1_452, 1_452, 8_452, 8_952, 8_952]);
        assert_eq!(sizes("::ffff:192.0.2.1"), sizes("192.0.2.1"));
        assert_eq!(sizes("2001:db8::1"), [1_432, 1_432, 1_432, 8_432, 8_932, 8_932]);
    }
}
