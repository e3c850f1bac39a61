//! Allowlists and denylists of client networks.

use std::net::IpAddr;
use std::sync::Arc;

use ipnet::{IpNet, Ipv4Net};

/// The networks from which a tenant or route accepts clients.
#[derive(Debug, Clone, Default)]
pub struct Networks {
    /// The lists of which one must contain the client; `None` if all clients are allowed.
    pub allow: Option<Vec<Arc<NetworkList>>>,
    /// The lists of which none may contain the client.
    pub deny: Vec<Arc<NetworkList>>,
}

/// The networks in one file.
#[derive(Debug)]
pub struct NetworkList {
    /// The path of the file; `None` for the tenant's document.
    file: Option<Box<str>>,
    /// Disjoint networks in ascending order, each with its line.
    networks: Box<[(IpNet, u32)]>,
}

/// Why a client's network is not permitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NetworkDenial<'n> {
    /// An entry of `deny` contains it.
    Denied {
        /// The path of the file; `None` for the tenant's document.
        file: Option<&'n str>,
        /// The line of the entry.
        line: u32,
    },
    /// No entry of `allow` contains it.
    NotAllowed,
}

impl Networks {
    /// Checks a client. One whose address is unknown is in no list.
    pub fn check(&self, client: Option<IpAddr>) -> Result<(), NetworkDenial<'_>> {
        let line_in = |list: &NetworkList| list.line_of(client?.to_canonical());
        if let Some((list, line)) = self.deny.iter().find_map(|list| Some((list, line_in(list)?))) {
            return Err(NetworkDenial::Denied { file: list.file.as_deref(), line });
        }
        let is_allowed =
            self.allow.as_ref().is_none_or(|lists| lists.iter().any(|list| line_in(list).is_some()));
        is_allowed.then_some(()).ok_or(NetworkDenial::NotAllowed)
    }

    /// Returns whether no client can pass.
    pub(crate) fn denies_everything(&self) -> bool {
        let is_denied = |network: &IpNet| self.deny.iter().any(|list| list.containing(network).is_some());
        match &self.allow {
            Some(lists) => {
                lists.iter().flat_map(|list| &list.networks).all(|(network, _)| is_denied(network))
            }
            None => {
                [IpNet::V4(Ipv4Net::default()), IpNet::V6(ipnet::Ipv6Net::default())].iter().all(is_denied)
            }
        }
    }

    /// Returns whether every entry of `other` is still enforced, so that no further client can pass.
    pub(crate) fn is_within(&self, other: &Self) -> bool {
        let covers = |outer: &[Arc<NetworkList>], inner: &[Arc<NetworkList>]| {
            let mut networks = inner.iter().flat_map(|list| &list.networks);
            networks.all(|(network, _)| outer.iter().any(|list| list.containing(network).is_some()))
        };
        let allows_less = |wider: &Vec<_>| self.allow.as_ref().is_some_and(|allow| covers(wider, allow));
        covers(&self.deny, &other.deny) && other.allow.as_ref().is_none_or(allows_less)
    }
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

    /// Returns whether the list contains an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.line_of(address.to_canonical()).is_some()
    }

    fn line_of(&self, address: IpAddr) -> Option<u32> {
        self.containing(&address.into())
    }

    /// Returns the line of the entry that contains `wanted`.
    fn containing(&self, wanted: &IpNet) -> Option<u32> {
        let after = self.networks.partition_point(|(network, _)| network.addr() <= wanted.addr());
        let (network, line) = self.networks.get(after.checked_sub(1)?)?;
        network.contains(wanted).then_some(*line)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use proptest::prelude::*;

    use super::*;

    fn list(networks: &[&str]) -> Vec<Arc<NetworkList>> {
        let networks =
            networks.iter().zip(1..).map(|(text, line)| (NetworkList::parse_network(text).unwrap(), line));
        vec![Arc::new(NetworkList::new(Some("list.txt"), networks.collect()))]
    }

    #[test]
    fn deny_takes_precedence_and_names_its_line() {
        let networks =
            Networks { allow: Some(list(&["10.0.0.0/8"])), deny: list(&["2001:db8::/32", "10.1.0.0/16"]) };
        let check = |address: &str| networks.check(address.parse().ok());
        assert_eq!(check("10.2.0.1"), Ok(()));
        assert_eq!(check("10.1.0.1"), Err(NetworkDenial::Denied { file: Some("list.txt"), line: 2 }));
        assert_eq!(check("::ffff:10.1.0.1"), check("10.1.0.1"));
        assert_eq!([check("11.0.0.1"), check("unknown")], [Err(NetworkDenial::NotAllowed); 2]);
    }

    #[test]
    fn mapped_network_contains_ipv4_clients() {
        assert!(list(&["::ffff:192.0.2.0/120"])[0].contains("192.0.2.9".parse().unwrap()));
    }

    proptest! {
        #[test]
        fn search_agrees_with_a_scan(entries in prop::collection::vec((0..4_096u32, 20..=32u8), 0..20), address in 0..4_096u32) {
            let networks: Vec<IpNet> =
                entries.iter().map(|(start, bits)| IpNet::new(Ipv4Addr::from(*start).into(), *bits).unwrap().trunc()).collect();
            let address = IpAddr::from(Ipv4Addr::from(address));
            let list = NetworkList::new(None, networks.iter().map(|network| (*network, 1)).collect());
            prop_assert_eq!(list.contains(address), networks.iter().any(|network| network.contains(&address)));
        }
    }
}
