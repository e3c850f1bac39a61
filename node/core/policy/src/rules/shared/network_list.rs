//! A list of networks that is searched by address, and remembers the line of each entry.

use std::net::IpAddr;

use ipnet::{IpNet, Ipv4Net};

/// The networks in one file.
#[derive(Debug)]
pub struct NetworkList {
    /// The path of the file; `None` for the tenant's document.
    pub(crate) file: Option<Box<str>>,
    /// Disjoint networks in ascending order, each with its line.
    pub(crate) networks: Box<[(IpNet, u32)]>,
}

impl NetworkList {
    /// Creates a list from networks with their lines. Those within another one are dropped.
    pub fn new(file: Option<&str>, mut networks: Vec<(IpNet, u32)>) -> Self {
        networks.sort_unstable_by_key(|(network, line)| (network.network(), network.prefix_len(), *line));
        networks.dedup_by(|(later, _), (earlier, _)| earlier.contains(&*later));
        Self { file: file.map(Into::into), networks: networks.into() }
    }

    /// Parses a network or a single address. IPv4 addresses that are mapped into IPv6 become IPv4.
    pub(crate) fn parse_network(text: &str) -> Option<IpNet> {
        let network =
            text.parse::<IpNet>().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).ok()?.trunc();
        match (network, network.addr().to_canonical()) {
            (IpNet::V6(mapped), IpAddr::V4(address)) => {
                Ipv4Net::new(address, mapped.prefix_len().checked_sub(96)?).ok().map(IpNet::V4)
            }
            _ => Some(network),
        }
    }

    /// Returns the number of its networks, without those within another one.
    pub fn count(&self) -> usize {
        self.networks.len()
    }

    /// Returns whether the list contains an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.line_of(address.to_canonical()).is_some()
    }

    pub(crate) fn line_of(&self, address: IpAddr) -> Option<u32> {
        self.containing(&address.into())
    }

    /// Returns the line of the entry that contains `inner`.
    pub(crate) fn containing(&self, inner: &IpNet) -> Option<u32> {
        let after = self.networks.partition_point(|(network, _)| network.addr() <= inner.addr());
        let (network, line) = self.networks.get(after.checked_sub(1)?)?;
        network.contains(inner).then_some(*line)
    }
}
