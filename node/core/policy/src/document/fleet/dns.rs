//! `[dns]` in a fleet document.

use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{distinct, mismatch, parsed};

use crate::digest::Canonical;
use crate::policy::{DnsZone, HostPattern};

pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<DnsZone> {
    let table = Table::open(diagnostics, node, ZoneKeys::KEYS)?;
    let zone = ZoneKeys::zone(&table);
    let servers = ZoneKeys::name_servers(&table)?;
    let zone = zone?;
    if zone.value.len() > ZONE_BYTES_MAX {
        let help = format!("choose a name of at most {ZONE_BYTES_MAX} bytes");
        diagnostics.error_with(zone.location, "the zone leaves no room for the names of tenants", help);
    }
    let suffix = format!(".{}", zone.value);
    for server in
        servers.iter().filter(|server| server.value == zone.value || server.value.ends_with(&suffix))
    {
        diagnostics.error_with(
            server.location,
            format!(
                "the name server `{}` is within the zone, where all names belong to tenants",
                server.value
            ),
            "give it a name and an address record in the parent zone",
        );
    }
    let name_servers = distinct(diagnostics, servers, String::as_str).into_iter().collect();
    Some(DnsZone { name: zone.value, name_servers })
}

fn domain_name(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let host: HostPattern = parsed(diagnostics, node)?;
    if !host.is_domain_name() {
        mismatch(diagnostics, node, "a domain name such as `name.example.net`");
        return None;
    }
    Some(host.name().to_owned())
}

pub(super) fn canonical(fleet: Canonical, zone: &DnsZone) -> Canonical {
    fleet.text("dns").text(&zone.name).set(zone.name_servers.iter().map(|name| Canonical::of(name)))
}

keys! {
    /// The keys of `[dns]`.
    pub(super) struct ZoneKeys;

    /// The domain that is delegated to the fleet.
    fn zone: Option<Located<String>> = string(domain_name).located().required("\"edge.example.net\"");
    /// The names in the NS records of the parent zone.
    fn name_servers: Option<Vec<Located<String>>> =
        list(8, string(domain_name)).non_empty().required("[\"ns1.example.net\", \"ns2.example.net\"]");
}

/// Leaves room for the challenge label, the longest id, and their dots.
const ZONE_BYTES_MAX: usize = HostPattern::BYTES_MAX - DnsZone::CHALLENGE_LABEL.len() - 63 - 2;

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use crate::document::check_fleet;
    use crate::document::testing::{FLEET, fleet, shown};

    fn source(zone: &str, servers: &str) -> Source {
        Source::new("fleet.toml", format!("{FLEET}[dns]\nzone = '{zone}'\nname_servers = [{servers}]"))
    }

    #[test]
    fn unusable_names_are_errors() {
        for (zone, servers, expected) in [
            ("*.edge.test", "'ns.test'", "expected a domain name"),
            ("edge.test", "'192.0.2.1'", "expected a domain name"),
            ("edge.test", "'NS.Edge.test.'", "within the zone"),
            ("edge.test", "", "fleet.toml:"),
            (&"a.".repeat(88), "'ns.test'", "leaves no room"),
        ] {
            let (document, found) = check_fleet(&source(zone, servers));
            assert!(document.is_none() && shown(&found).contains(expected), "{}", shown(&found));
        }
    }

    #[test]
    fn digest_depends_on_names_but_not_on_their_spelling_or_order() {
        let digest = |zone, servers| check_fleet(&source(zone, servers)).0.unwrap().digest();
        let first = digest("edge.test", "'a.test', 'hedge.test'");
        assert_eq!(first, digest("Edge.Test.", "'hedge.test', 'a.test'"));
        assert!(
            ![fleet().digest(), digest("edge.test", "'a.test'"), digest("b.test", "'a.test', 'hedge.test'")]
                .contains(&first)
        );
    }
}
