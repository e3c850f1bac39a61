//! Regions of a fleet on one machine, and the distances between them.

use std::fmt::Write;

use graticule_geo::{Coordinates, STARTER_SETS};
use graticule_node_mesh::mesh::rtt_by_distance;

use super::Node;
use super::wan::{LinkConditions, constant_delay};

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Region {
    pub name: &'static str,
    /// The country whose law applies.
    pub country: &'static str,
    /// The nearest city.
    pub city: &'static str,
    /// Its location.
    pub coordinates: Coordinates,
}

/// Frankfurt, under German law.
pub const EU_CENTRAL: Region =
    Region { name: "eu-central", country: "DE", city: "Frankfurt", coordinates: at(50.11, 8.68) };
/// Ashburn in Virginia, under the law of the United States.
pub const US_EAST: Region =
    Region { name: "us-east", country: "US", city: "Ashburn", coordinates: at(39.04, -77.49) };
/// Singapore.
pub const AP_SOUTHEAST: Region =
    Region { name: "ap-southeast", country: "SG", city: "Singapore", coordinates: at(1.29, 103.85) };

/// Returns the coordinates of a constant. Panics if they are invalid.
pub const fn at(latitude: f64, longitude: f64) -> Coordinates {
    match Coordinates::new(latitude, longitude) {
        Ok(coordinates) => coordinates,
        Err(_) => panic!("invalid coordinates"),
    }
}

/// Returns the fleet document of a mesh with these regions.
pub fn fleet_document(mesh: &str, regions: &[Region]) -> String {
    let mut text = format!("version = 1\nmesh = \"{mesh}\"\n");
    for Region { name, country, coordinates, .. } in regions {
        let latitude = coordinates.latitude();
        let longitude = coordinates.longitude();
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "\n[regions.{name}]\ncountry = \"{country}\"\nlatitude = {latitude:?}\nlongitude = {longitude:?}\n"
        );
    }
    text + "\n" + STARTER_SETS
}

/// Returns the conditions of the link between two nodes in different regions: the delay of light in
/// optical fiber.
pub fn link_between(regions: &[Region], from: &Node, to: &Node) -> Option<LinkConditions> {
    let location = |node: &Node| regions.iter().find(|region| region.name == node.region);
    let from = location(from)?;
    let to = location(to)?;
    (from != to).then(|| constant_delay(rtt_by_distance(from.coordinates, to.coordinates) / 2))
}
