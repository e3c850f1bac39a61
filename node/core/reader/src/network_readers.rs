//! Reads networks and addresses, for documents and the configuration of nodes.

use std::net::{AddrParseError, IpAddr, SocketAddr};
use std::str::FromStr;

use ipnet::IpNet;

use super::diagnostics::{Diagnostics, Location, shortened};
use super::toml_tree::Node;
use super::value_readers::text;

/// An address to listen on. `:80` stands for `0.0.0.0:80`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenAddress(pub SocketAddr);

impl FromStr for ListenAddress {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<Self, AddrParseError> {
        let host = if text.starts_with(':') { "0.0.0.0" } else { "" };
        format!("{host}{text}").parse().map(Self)
    }
}

/// The address of a DNS resolver. Without a port, it has the port 53.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ResolverAddress(pub SocketAddr);

impl FromStr for ResolverAddress {
    type Err = AddrParseError;

    fn from_str(text: &str) -> Result<Self, AddrParseError> {
        match text.parse::<IpAddr>() {
            Ok(address) => Ok(Self(SocketAddr::new(address, 53))),
            Err(_) => text.parse().or_else(|_| format!("{text}:53").parse()).map(Self),
        }
    }
}

/// Reads a network such as `10.0.0.0/8`, or a single address.
pub fn network(diagnostics: &Diagnostics, node: &Node) -> Option<IpNet> {
    let written = text(diagnostics, node)?;
    parse_network(&written)
        .map_err(|help| report_invalid_network(diagnostics, node.location, &written, help))
        .ok()
}

/// Reports that `written` is not a network, and suggests `suggestion`.
pub fn report_invalid_network(
    diagnostics: &Diagnostics,
    location: Location,
    written: &str,
    suggestion: Option<IpNet>,
) {
    let message = format!("expected a network such as `10.0.0.0/8`, found `{}`", shortened(written));
    let help = suggestion.map(|suggestion| format!("did you mean `{suggestion}`?"));
    diagnostics.error_with_optional_help(location, message, help);
}

/// Parses a network or address; IPv4 written as IPv6 becomes IPv4. The error is the network that was
/// meant, if known.
pub fn parse_network(text: &str) -> Result<IpNet, Option<IpNet>> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_canonical().into());
    }
    let network: IpNet = text.parse().map_err(|_| None)?;
    if network == network.trunc() { Ok(canonical(network)) } else { Err(Some(canonical(network.trunc()))) }
}

fn canonical(network: IpNet) -> IpNet {
    let mapped = network.addr().to_canonical();
    let prefix_length = network.prefix_len().checked_sub(MAPPED_BITS);
    match (mapped, network, prefix_length) {
        (IpAddr::V4(_), IpNet::V6(_), Some(length)) => IpNet::new(mapped, length).unwrap_or(network),
        _ => network,
    }
}

/// Number of bits before the IPv4 address in an IPv4-mapped IPv6 address.
const MAPPED_BITS: u8 = 96;

#[cfg(test)]
mod tests {
    use super::*;

    /// Every release has accepted these, so stored documents may contain them.
    #[test]
    fn network_may_have_leading_zeros() {
        for (written, network) in [("010.0.0.0/8", "10.0.0.0/8"), ("192.168.001.0/24", "192.168.1.0/24")] {
            assert_eq!(parse_network(written), Ok(network.parse().unwrap()));
        }
    }
}
