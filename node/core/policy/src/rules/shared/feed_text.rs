//! Parses the text of a feed: one network on each line, as in a netset or Spamhaus DROP, or the JSON lines of DROP.

use std::net::Ipv6Addr;

use ipnet::{IpNet, Ipv6Net};
use serde::Deserialize;

use super::network_list::NetworkList;

/// Why the text of a feed is refused as a whole.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FeedError {
    #[error("line {0} is no address or network, so the text may be an error page, compressed, or cut off")]
    InvalidLine(u32),
    #[error("it has no entry")]
    Empty,
    #[error("it has more than {} entries", ENTRIES_MAX)]
    TooManyEntries,
    #[error("it has {found} entries, but announces {announced}")]
    Incomplete { found: usize, announced: usize },
    #[error("it would match everybody: it has at least half of the addresses of {0}")]
    TooBroad(&'static str),
}

/// A line of Spamhaus's JSON. The last one has the number of the others.
#[derive(Deserialize)]
struct JsonLine {
    cidr: Option<String>,
    records: Option<usize>,
}

/// Returns the networks of a feed, each with its line.
pub fn parse_feed(text: &[u8]) -> Result<NetworkList, FeedError> {
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let mut networks = Vec::new();
    let mut announced = None;
    for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        let invalid = || FeedError::InvalidLine(number);
        let line = line.trim_ascii();
        let network = if line.starts_with(b"{") {
            let JsonLine { cidr, records } = serde_json::from_slice(line).map_err(|_| invalid())?;
            announced = records.or(announced);
            let Some(cidr) = cidr else { continue };
            parse_network(cidr.as_bytes())
        } else {
            let entry = line.split(|byte| b"#;".contains(byte)).next().unwrap_or_default().trim_ascii();
            if entry.is_empty() {
                continue;
            }
            parse_network(entry)
        };
        if networks.len() == ENTRIES_MAX {
            return Err(FeedError::TooManyEntries);
        }
        networks.push((network.ok_or_else(invalid)?, number));
    }
    if networks.is_empty() {
        return Err(FeedError::Empty);
    }
    if let Some(announced) = announced.filter(|announced| *announced > networks.len()) {
        return Err(FeedError::Incomplete { found: networks.len(), announced });
    }
    let list = NetworkList::new(None, networks);
    broad_family(&list).map_or(Ok(list), |family| Err(FeedError::TooBroad(family)))
}

fn parse_network(entry: &[u8]) -> Option<IpNet> {
    let entry = std::str::from_utf8(entry).ok()?;
    // `198.51.100.0/2` is what remains of `/24` when a download is cut off.
    let is_cut_off =
        entry.parse::<IpNet>().is_ok_and(|exact| exact.prefix_len() < 13 && exact != exact.trunc());
    if is_cut_off { None } else { NetworkList::parse_network(entry) }
}

/// Returns the family of which the list has half of all addresses or more. For IPv6, only those of the Internet count.
fn broad_family(list: &NetworkList) -> Option<&'static str> {
    let mut ipv4 = 0_u64;
    let mut ipv6 = 0_u128;
    for (network, _) in &list.networks {
        match network {
            IpNet::V4(network) => ipv4 += 1 << (32 - network.prefix_len()),
            IpNet::V6(network) if network.contains(&GLOBAL_UNICAST) => return Some("IPv6"),
            IpNet::V6(network) if GLOBAL_UNICAST.contains(network) => {
                ipv6 += 1 << (128 - network.prefix_len());
            }
            IpNet::V6(_) => {}
        }
    }
    if ipv4 >= 1 << 31 { Some("IPv4") } else { (ipv6 >= 1 << 124).then_some("IPv6") }
}

const GLOBAL_UNICAST: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0x2000, 0, 0, 0, 0, 0, 0, 0), 3);
const ENTRIES_MAX: usize = 2_000_000;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;

    fn line_of(text: &str, address: &str) -> Option<u32> {
        parse_feed(text.as_bytes()).unwrap().line_of(address.parse().unwrap())
    }

    fn error(text: &str) -> FeedError {
        parse_feed(text.as_bytes()).unwrap_err()
    }

    #[test]
    fn text_formats_of_spamhaus_and_firehol_are_read() {
        let drop = "\u{feff}; A list\r\n192.0.2.0/24 ; SBL1\r\n2001:db8::/32;SBL2\r\n; EOF";
        assert_eq!([line_of(drop, "192.0.2.9"), line_of(drop, "2001:db8::1")], [Some(2), Some(3)]);
        let netset = "#\n# level1\n#\n0.0.0.0/8\n198.51.100.7\n224.0.0.0/3\n";
        assert_eq!([line_of(netset, "198.51.100.7"), line_of(netset, "198.51.100.8")], [Some(5), None]);
    }

    #[test]
    fn json_lines_must_have_the_announced_number_of_entries() {
        let text = |records: u8| {
            format!(
                "{{\"cidr\":\"192.0.2.0\\/24\",\"sblid\":\"SBL1\"}}\n{{\"type\":\"metadata\",\"records\":{records}}}\n"
            )
        };
        assert_eq!(line_of(&text(1), "192.0.2.9"), Some(1));
        assert_eq!(error(&text(2)), FeedError::Incomplete { found: 1, announced: 2 });
    }

    #[test]
    fn empty_or_damaged_text_is_refused() {
        assert_eq!(
            [error(""), error("; merged into another list\n; EOF\n")],
            [FeedError::Empty, FeedError::Empty]
        );
        for last in ["<html>", "198.51.100.0/2", "198.51.", "{\"cidr\":\"198.51", "192.0.2.1 192.0.2.2"] {
            assert_eq!(error(&format!("192.0.2.0/24\n{last}")), FeedError::InvalidLine(2), "{last}");
        }
    }

    #[test]
    fn list_of_everybody_is_refused_however_it_is_divided() {
        let eighths = (0..=255).map(|first| format!("{first}.0.0.0/8")).collect::<Vec<_>>().join("\n");
        for text in ["0.0.0.0/0", "0.0.0.0/1\n128.0.0.0/1", "::ffff:0:0/96", eighths.as_str()] {
            assert_eq!(error(text), FeedError::TooBroad("IPv4"));
        }
        for text in ["::/0", "2000::/3", "2000::/5\n2800::/5"] {
            assert_eq!(error(text), FeedError::TooBroad("IPv6"));
        }
        assert_eq!(line_of("4000::/2\n8000::/1", "fe80::1"), Some(2));
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn accepted_text_has_an_entry(text in "([0-9a-f.:/ ;#\r\n]|1\\.2\\.3\\.4|::){0,24}") {
            prop_assert!(parse_feed(text.as_bytes()).ok().is_none_or(|list| list.count() > 0));
        }
    }
}
