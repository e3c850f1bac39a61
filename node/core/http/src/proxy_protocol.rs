//! Headers of the PROXY protocol, which carry the client's address: parses versions 1 and 2, and encodes version 2.

use std::net::{IpAddr, SocketAddr};

use ppp::{HeaderResult, v1, v2};

/// Why a connection has no valid PROXY header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProxyHeaderError {
    /// The connection does not begin with a PROXY header.
    #[error("missing PROXY header, which `proxy_protocol` requires from this network")]
    Missing,
    /// The header is longer than [`PROXY_HEADER_BYTES_MAX`].
    #[error("PROXY header too long")]
    TooLong,
    /// The header is malformed.
    #[error("malformed PROXY header")]
    Malformed,
}

/// How much of a header must be read next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextRead {
    /// All bytes up to this length of the header.
    Bytes(usize),
    /// One more byte, until the line ends.
    Line,
    /// Nothing, because the header is complete.
    Nothing,
}

/// Returns what to read after this start of a header, but never more than the header: the client's data
/// follows.
pub fn next_read(header: &[u8]) -> Result<NextRead, ProxyHeaderError> {
    if header.len() < BEGINNING_BYTES {
        return Ok(NextRead::Bytes(BEGINNING_BYTES));
    }
    if header.starts_with(V2_SIGNATURE) {
        let Some(length) = header.get(V2_FIXED_BYTES - 2..V2_FIXED_BYTES) else {
            return Ok(NextRead::Bytes(V2_FIXED_BYTES));
        };
        let whole = V2_FIXED_BYTES + usize::from(length[0]) * 256 + usize::from(length[1]);
        return match whole {
            _ if whole > PROXY_HEADER_BYTES_MAX => Err(ProxyHeaderError::TooLong),
            _ if header.len() < whole => Ok(NextRead::Bytes(whole)),
            _ => Ok(NextRead::Nothing),
        };
    }
    match header {
        _ if !header.starts_with(V1_SIGNATURE) => Err(ProxyHeaderError::Missing),
        _ if header.ends_with(b"\n") => Ok(NextRead::Nothing),
        _ if header.len() >= V1_BYTES_MAX => Err(ProxyHeaderError::TooLong),
        _ => Ok(NextRead::Line),
    }
}

/// The two ends of a client's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionAddresses {
    pub source: SocketAddr,
    pub destination: SocketAddr,
}

impl ConnectionAddresses {
    /// Converts IPv4 addresses that are mapped to IPv6.
    pub fn new(source: impl Into<SocketAddr>, destination: impl Into<SocketAddr>) -> Self {
        let canonical = |address: SocketAddr| SocketAddr::new(address.ip().to_canonical(), address.port());
        Self { source: canonical(source.into()), destination: canonical(destination.into()) }
    }
}

/// Returns the addresses of a complete header; `None` if the load balancer itself connects (health checks).
pub fn addresses(header: &[u8]) -> Result<Option<ConnectionAddresses>, ProxyHeaderError> {
    let of_v4 = |ends: v2::IPv4| {
        ConnectionAddresses::new(
            (ends.source_address, ends.source_port),
            (ends.destination_address, ends.destination_port),
        )
    };
    let of_v6 = |ends: v2::IPv6| {
        ConnectionAddresses::new(
            (ends.source_address, ends.source_port),
            (ends.destination_address, ends.destination_port),
        )
    };
    match HeaderResult::parse(header) {
        HeaderResult::V1(Ok(header)) => Ok(match header.addresses {
            v1::Addresses::Tcp4(ends) => Some(of_v4(ends)),
            v1::Addresses::Tcp6(ends) => Some(of_v6(ends)),
            v1::Addresses::Unknown => None,
        }),
        HeaderResult::V2(Ok(header)) => Ok(match (header.command, header.addresses) {
            (v2::Command::Proxy, v2::Addresses::IPv4(ends)) => Some(of_v4(ends)),
            (v2::Command::Proxy, v2::Addresses::IPv6(ends)) => Some(of_v6(ends)),
            _ => None,
        }),
        _ => Err(ProxyHeaderError::Malformed),
    }
}

/// Returns a header of version 2. Without addresses, it announces a connection of the node itself.
pub fn encode(addresses: Option<ConnectionAddresses>) -> Vec<u8> {
    let builder = match addresses {
        None => v2::Builder::with_addresses(
            v2::Version::Two | v2::Command::Local,
            v2::Protocol::Unspecified,
            v2::Addresses::Unspecified,
        ),
        Some(ConnectionAddresses { source, destination }) => {
            // A header has one family for both addresses.
            let in_common_family = |address: SocketAddr| match address.ip() {
                IpAddr::V4(ip) if source.is_ipv6() || destination.is_ipv6() => {
                    SocketAddr::new(ip.to_ipv6_mapped().into(), address.port())
                }
                _ => address,
            };
            let ends = (in_common_family(source), in_common_family(destination));
            v2::Builder::with_addresses(v2::Version::Two | v2::Command::Proxy, v2::Protocol::Stream, ends)
        }
    };
    // Only extensions can make a header too long.
    builder.build().unwrap_or_default()
}

/// Maximum length of a header: 16 bytes, addresses, and the extensions that load balancers add.
pub const PROXY_HEADER_BYTES_MAX: usize = 4_096;
/// Maximum length of a version 1 header, according to the specification.
const V1_BYTES_MAX: usize = 107;
const V1_SIGNATURE: &[u8] = b"PROXY ";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Signature, version and command, family, length.
const V2_FIXED_BYTES: usize = 16;
/// Enough to determine the version. Every header is at least as long.
const BEGINNING_BYTES: usize = V2_SIGNATURE.len();

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn source(header: &[u8]) -> Result<Option<IpAddr>, ProxyHeaderError> {
        Ok(addresses(header)?.map(|addresses| addresses.source.ip()))
    }

    #[test]
    fn encoded_header_keeps_addresses_of_any_families() {
        let ends = ["192.0.2.1:1", "[2001:db8::1]:2"].map(|text| text.parse::<SocketAddr>().unwrap());
        let pairs = ends
            .iter()
            .flat_map(|source| ends.map(|destination| Some(ConnectionAddresses::new(*source, destination))));
        for pair in pairs.chain([None]) {
            assert_eq!(addresses(&encode(pair)), Ok(pair));
        }
    }

    /// Reads a header from the start of a connection. Returns its length and the client's address.
    fn read(bytes: &[u8]) -> Result<(usize, Option<IpAddr>), ProxyHeaderError> {
        let mut taken = 0;
        loop {
            let next = match next_read(&bytes[..taken])? {
                NextRead::Nothing => return source(&bytes[..taken]).map(|source| (taken, source)),
                NextRead::Bytes(all) => all,
                NextRead::Line => taken + 1,
            };
            if next > bytes.len() {
                return Err(ProxyHeaderError::Missing);
            }
            taken = next;
        }
    }

    fn version_2(command: u8, family: u8, payload: &[u8]) -> Vec<u8> {
        let length = (payload.len() as u16).to_be_bytes();
        [V2_SIGNATURE, &[0x20 | command, family], &length, payload].concat()
    }

    const IPV4: [u8; 12] = [192, 0, 2, 7, 10, 0, 0, 1, 0x12, 0x34, 0, 80];

    #[test]
    fn both_versions_are_parsed_without_reading_beyond_the_header() {
        let ipv6 = [&[0x20, 1, 0xd, 0xb8][..], &[0; 11], &[1], &[0; 16], &[1, 1, 0, 80]].concat();
        let cases: [(Vec<u8>, Option<&str>); 7] = [
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 4660 80\r\n".to_vec(), Some("192.0.2.7")),
            (b"PROXY TCP6 2001:db8::1 2001:db8::2 4660 80\r\n".to_vec(), Some("2001:db8::1")),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (version_2(1, 0x11, &IPV4), Some("192.0.2.7")),
            (version_2(1, 0x11, &[&IPV4[..], &[4, 0, 1, 0]].concat()), Some("192.0.2.7")),
            (version_2(1, 0x21, &ipv6), Some("2001:db8::1")),
            (version_2(0, 0, &[]), None),
        ];
        for (header, expected) in cases {
            let bytes = [&header[..], b"GET / HTTP/1.1\r\n"].concat();
            let expected = expected.map(|address| address.parse().unwrap());
            assert_eq!(read(&bytes), Ok((header.len(), expected)), "{}", header.escape_ascii());
        }
    }

    #[test]
    fn invalid_headers_are_rejected() {
        let long = [b"PROXY TCP4 ".to_vec(), vec![b'1'; 200], b"\r\n".to_vec()].concat();
        for (bytes, expected) in [
            (b"GET / HTTP/1.1\r\nhost: a\r\n\r\n".to_vec(), ProxyHeaderError::Missing),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 x 80\r\n".to_vec(), ProxyHeaderError::Malformed),
            (b"PROXY TCP4 192.0.2.7 10.0.0.1 4660 80\n".to_vec(), ProxyHeaderError::Malformed),
            (long, ProxyHeaderError::TooLong),
            (version_2(1, 0x11, &[0; 5_000]), ProxyHeaderError::TooLong),
            (version_2(1, 0x11, &IPV4[..8]), ProxyHeaderError::Malformed),
            (version_2(7, 0x11, &IPV4), ProxyHeaderError::Malformed),
        ] {
            assert_eq!(read(&bytes), Err(expected), "{}", bytes.escape_ascii());
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_are_read_within_limit(
            front in prop::sample::select(vec![&b""[..], b"PROXY ", b"PROXY TCP4 ", V2_SIGNATURE]),
            rest in prop::collection::vec(any::<u8>(), 0..300),
        ) {
            let bytes = [front, &rest].concat();
            if let Ok((taken, _)) = read(&bytes) {
                prop_assert!(taken <= PROXY_HEADER_BYTES_MAX);
            }
        }
    }
}
