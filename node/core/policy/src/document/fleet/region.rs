//! The regions of a fleet document: name, country, coordinates and labels.

use std::collections::BTreeSet;

use graticule_geo::{Coordinates, Country, Label};
use graticule_gossip_core::RegionName;
use graticule_node_base::RegionSet;
use graticule_node_reader::diagnostics::{Diagnostics, Located};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries, name};
use graticule_node_reader::toml_tree::Entry;
use graticule_node_reader::value_readers::{country, distinct, parsed};

use super::FleetDocument;
use crate::digest::Canonical;
use crate::policy::Region;

/// A region whose invalid values are missing.
#[derive(Debug)]
pub(super) struct PartialRegion {
    pub(super) name: RegionName,
    country: Option<Country>,
    coordinates: Option<Coordinates>,
    pub(super) labels: BTreeSet<Label>,
}

/// Reads the regions of a fleet document, ordered by name.
pub(super) fn read(table: &Table<'_>) -> Vec<PartialRegion> {
    let diagnostics = table.diagnostics();
    let written = table.required("regions", entries).map_or(&[][..], |at| at.value);
    if let (Some(entry), []) = (table.entry("regions"), written) {
        diagnostics.error_with(
            entry.location,
            "a fleet has at least one region",
            "add a table `[regions.eu-central]`",
        );
    }
    let written = at_most(diagnostics, written, RegionSet::REGIONS_MAX, "regions");
    written.iter().filter_map(|entry| region(diagnostics, entry, written.len() == 1)).collect()
}

fn region(diagnostics: &Diagnostics, entry: &Entry, is_only_region: bool) -> Option<PartialRegion> {
    let name = name(diagnostics, entry);
    let table = Table::open(diagnostics, &entry.node, RegionKeys::KEYS)?;
    // `ZZ` stands for an unknown country, which matters once there are regions to choose from.
    let is_unknown = table.entry("country").is_some_and(|entry| entry.node.as_text() == Some("ZZ"));
    let country = if is_only_region && is_unknown {
        table.required("country", parsed::<Country>)
    } else {
        table.required("country", country)
    };
    let latitude = RegionKeys::latitude(&table);
    let longitude = RegionKeys::longitude(&table);
    let coordinates =
        latitude.zip(longitude).and_then(|(latitude, longitude)| Coordinates::new(latitude, longitude).ok());
    let labels = distinct(diagnostics, RegionKeys::labels(&table), Label::as_str);
    Some(PartialRegion { name: name?, country: country.map(|at| at.value), coordinates, labels })
}

impl PartialRegion {
    /// Returns the region, if all of its values are valid.
    pub(super) fn complete(self) -> Option<Region> {
        let Self { name, country, coordinates, labels } = self;
        Some(Region { name, country: country?, coordinates: coordinates?, labels })
    }
}

/// Returns the canonical encoding of a region.
pub(super) fn canonical(region: &Region) -> Canonical {
    Canonical::default()
        .text(region.name.as_str())
        .text(region.country.as_str())
        .number(region.coordinates.latitude().to_bits())
        .number(region.coordinates.longitude().to_bits())
        .set(region.labels.iter().map(|label| Canonical::default().text(label.as_str())))
}

keys! {
    /// The keys of a region.
    pub(super) struct RegionKeys;

    /// The country whose law applies, such as `DE`.
    key country = text().required("\"DE\"");
    /// Degrees north.
    fn latitude: Option<f64> = number(-90..=90).required("50.1");
    /// Degrees east.
    fn longitude: Option<f64> = number(-180..=180).required("8.7");
    /// Labels that rules select as `label:NAME`.
    fn labels: Vec<Located<Label>> = list(FleetDocument::LABELS_MAX, parsed()).or_default();
}
