//! `[geo]`: the sources for geolocation of IP addresses.

use std::collections::BTreeMap;
use std::path::PathBuf;

use graticule_geo::Country;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::network_readers::{parse_network, report_invalid_network};
use graticule_node_reader::table_reader::{at_most, entries};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::country;
use ipnet::IpNet;

use super::path;

keys! {
    /// The sources for geolocation: `overrides`, then `databases` in their order, then the embedded
    /// database.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct GeoConfig {
        /// Files in MaxMind's format, which are searched in order.
        pub databases: Vec<PathBuf> = values(16, string(path)).or_default().public();
        /// Uses the embedded database last.
        pub embedded: bool = boolean().or(true).public();
        /// A country or `unknown`, by network.
        // They take precedence over the databases.
        pub overrides: BTreeMap<IpNet, Option<Country>> =
            custom(overrides, || map(OVERRIDES_MAX, text())).or_default();
    }
}

fn overrides(diagnostics: &Diagnostics, node: &Node) -> Option<BTreeMap<IpNet, Option<Country>>> {
    let written = entries(diagnostics, node)?;
    let written = at_most(diagnostics, written, OVERRIDES_MAX, "networks");
    let mut overrides = BTreeMap::new();
    for entry in written {
        let network = parse_network(&entry.key).map_err(|suggestion| {
            report_invalid_network(diagnostics, entry.location, &entry.key, suggestion);
        });
        let known = entry.node.as_text() != Some(UNKNOWN);
        let country = known.then(|| country(diagnostics, &entry.node)).flatten();
        if let Ok(network) = network
            && overrides.insert(network, country).is_some()
        {
            diagnostics.error(entry.location, format!("`{network}` is written twice"));
        }
    }
    Some(overrides)
}

/// The value for an unknown country.
const UNKNOWN: &str = "unknown";
const OVERRIDES_MAX: usize = 10_000;
