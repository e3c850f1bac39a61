//! `[detours]` in a fleet document.

use graticule_gossip_core::RegionName;
use graticule_node_base::RegionSet;
use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::distinct;

use crate::digest::Canonical;
use crate::policy::DetourRules;

/// Reads the table. `regions` are those of the document.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node, regions: &[&RegionName]) -> Option<DetourRules> {
    let table = Table::open(diagnostics, node, DetourKeys::KEYS)?;
    let excluded = DetourKeys::exclude_regions(&table);
    for region in excluded.iter().filter(|region| !regions.contains(&&region.value)) {
        let known = regions.iter().map(|region| region.as_str());
        diagnostics.unknown(region.location, "region", region.value.as_str(), known);
    }
    Some(DetourRules {
        is_enabled: DetourKeys::enabled(&table),
        excluded_regions: distinct(diagnostics, excluded, RegionName::as_str),
        mbit_max: DetourKeys::mbit_max(&table),
    })
}

pub(super) fn canonical(fleet: Canonical, rules: &DetourRules) -> Canonical {
    let excluded = rules.excluded_regions.iter().map(|region| Canonical::of(region.as_str()));
    fleet.text("detours").number(rules.is_enabled.into()).set(excluded).number(rules.mbit_max.into())
}

keys! {
    /// The keys of `[detours]`.
    pub(super) struct DetourKeys;

    /// Whether tunnels may take detours.
    fn enabled: bool = boolean().or(true);
    /// The regions whose nodes forward nothing.
    fn exclude_regions: Vec<Located<RegionName>> = list(RegionSet::REGIONS_MAX, parsed()).or_default();
    /// The Mbit/s of requests that each node forwards.
    fn mbit_max: u32 = integer(1..=100_000).or(DetourRules::DEFAULT.mbit_max);
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use crate::document::check_fleet;
    use crate::document::testing::{FLEET, shown};

    #[test]
    fn misspelt_region_is_an_error() {
        let text = format!("{FLEET}[detours]\nexclude_regions = ['atlantis']");
        let (document, found) = check_fleet(&Source::new("fleet.toml", text));
        assert!(document.is_none() && shown(&found).contains("atlantis"), "{}", shown(&found));
    }
}
