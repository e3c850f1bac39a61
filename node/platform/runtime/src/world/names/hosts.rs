//! Parses a hosts file (`/etc/hosts`), which maps names to addresses.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use graticule_node_base::encoding::utf8_if_text;

/// The names of a hosts file with their addresses. Names are in lower case and have no final dot.
#[derive(Debug, Default)]
pub(super) struct Hosts(HashMap<Box<str>, Vec<IpAddr>>);

impl Hosts {
    /// Parses a hosts file. Lines without a valid address are skipped, as every resolver does.
    pub(super) fn parse(contents: &[u8]) -> Self {
        let mut hosts = HashMap::<_, Vec<_>>::new();
        // A comment in another encoding must not hide the entries.
        for line in String::from_utf8_lossy(&utf8_if_text(contents)).lines() {
            let entry = line.split('#').next().unwrap_or_default();
            let mut words = entry.split_ascii_whitespace();
            let Some(address) = words.next().and_then(|word| word.parse().ok()) else { continue };
            for name in words {
                hosts.entry(key(name)).or_default().push(address);
            }
        }
        Self(hosts)
    }

    /// Returns all addresses of `name`, or `None` if DNS servers must be queried. `localhost` and the
    /// names under it have addresses even without an entry (RFC 6761).
    pub(super) fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        let key = key(name);
        let is_local = || *key == *"localhost" || key.ends_with(".localhost");
        self.0.get(&key).cloned().or_else(|| is_local().then(|| LOOPBACK.to_vec()))
    }
}

fn key(name: &str) -> Box<str> {
    name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase().into()
}

const LOOPBACK: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

#[cfg(test)]
mod tests {
    use super::*;

    fn found(hosts: &Hosts, name: &str) -> Option<Vec<String>> {
        Some(hosts.addresses(name)?.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn addresses_of_all_lines_are_combined_ignoring_case() {
        let text = "\u{feff}10.0.0.1\tShop.Example shop # the shop\r\n  fd00::1 shop.example.\n10.0.0.2 shop.example";
        let hosts = Hosts::parse(text.as_bytes());
        assert_eq!(found(&hosts, "SHOP.example.").unwrap(), ["10.0.0.1", "fd00::1", "10.0.0.2"]);
        assert_eq!(found(&hosts, "shop").unwrap(), ["10.0.0.1"]);
        assert_eq!(found(&hosts, "the"), None);
        assert_eq!(found(&hosts, "other.example"), None);
    }

    #[test]
    fn invalid_lines_are_skipped() {
        let text =
            b"# caf\xe9\nfe80::1%eth0 link\nnonsense\n10.0.0.300 far\n10.0.0.1\n\n10.0.0.1 good \xff\n";
        let hosts = Hosts::parse(text);
        assert_eq!(found(&hosts, "good").unwrap(), ["10.0.0.1"]);
        assert_eq!((found(&hosts, "link"), found(&hosts, "far")), (None, None));
    }

    #[test]
    fn localhost_names_resolve_to_loopback_unless_listed() {
        let hosts = Hosts::parse(b"127.0.0.1 localhost\n127.0.0.9 app.localhost\n");
        assert_eq!(found(&hosts, "localhost").unwrap(), ["127.0.0.1"]);
        assert_eq!(found(&hosts, "app.localhost").unwrap(), ["127.0.0.9"]);
        assert_eq!(found(&hosts, "other.Localhost.").unwrap(), ["127.0.0.1", "::1"]);
        assert_eq!(found(&hosts, "notlocalhost"), None);
        assert_eq!(found(&Hosts::default(), "localhost").unwrap(), ["127.0.0.1", "::1"]);
    }

    #[test]
    fn file_is_read_as_people_save_it() {
        for (form, bytes) in graticule_node_base::testing::saved_forms("10.0.0.1 shop\n") {
            assert_eq!(found(&Hosts::parse(&bytes), "shop").unwrap(), ["10.0.0.1"], "{form}");
        }
    }
}
