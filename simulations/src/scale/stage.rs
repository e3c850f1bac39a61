//! Scenarios for fleets of any size: regions on five continents, a hundred requests per second, and one
//! crash.

use std::fmt::Write;
use std::io;

use crate::fleet::RegionPlan;
use crate::generated::parse_named;
use crate::scenario::Scenario;

/// Maximum number of nodes in such a fleet.
pub const NODES_MAX: u16 = PLACES.len() as u16 * RegionPlan::NODES_MAX as u16;

/// Returns the scenario of a fleet with this many nodes. Fails below one per region and above
/// [`NODES_MAX`].
pub fn scenario(nodes: u16) -> io::Result<Scenario> {
    parse_named(&format!("scale-{nodes}"), text(nodes))
}

/// Returns the text of that scenario.
pub fn text(nodes: u16) -> String {
    let places = &PLACES[..if nodes <= SMALL_NODES_MAX { SMALL_PLACES } else { PLACES.len() }];
    // A fleet that gossips less often takes longer to detect a crash.
    let (convergence, duration) = if nodes <= QUICK_NODES_MAX { ("3s", "26s") } else { ("16s", "30s") };
    let mut text = format!(
        "title = \"{nodes} nodes in {} regions, one of which crashes\"\nduration = \"{duration}\"\nconvergence = \"{convergence}\"\n",
        places.len()
    );
    let each = nodes / places.len() as u16;
    let more = usize::from(nodes) % places.len();
    for (at, (name, country, latitude, longitude)) in places.iter().enumerate() {
        let nodes = each + u16::from(at < more);
        // Writing to a string cannot fail.
        let _ = write!(
            text,
            "\n[regions.{name}]\ncountry = \"{country}\"\nlatitude = {latitude}\nlongitude = {longitude}\nnodes = {nodes}\nbackends = 2\nbackend_latency = \"5ms\"\n"
        );
    }
    text + LOAD
}

/// The node that crashes in [`LOAD`].
pub(super) const CRASHED: &str = "eu-west-1";
const LOAD: &str = r#"
[tenants.union]
pools = ["any"]
residency = { allow = ["set:EU"] }

[tenants.globe]
pools = ["any"]
residency = { allow = ["any"] }

[load.union]
tenant = "union"
edges = ["any"]
per_second = 50
tries_others = true

[load.globe]
tenant = "globe"
edges = ["any"]
per_second = 50
tries_others = true

[[fault]]
kind = "crash"
at = "12s"
nodes = ["eu-west-1"]

[[objective]]
kind = "availability"
least = 1
"#;

/// Regions in order of use. The first ones are the same as in generated scenarios.
const PLACES: [(&str, &str, f64, f64); 10] = [
    ("eu-central", "DE", 50.11, 8.68),
    ("eu-west", "IE", 53.35, -6.26),
    ("us-east", "US", 39.04, -77.49),
    ("us-west", "US", 45.6, -121.2),
    ("sa-east", "BR", -23.55, -46.63),
    ("af-south", "ZA", -33.92, 18.42),
    ("ap-south", "IN", 19.08, 72.88),
    ("ap-southeast", "SG", 1.35, 103.82),
    ("ap-northeast", "JP", 35.68, 139.69),
    ("eu-north", "SE", 59.33, 18.07),
];
/// Fleets up to this size have [`SMALL_PLACES`] regions.
const SMALL_NODES_MAX: u16 = 9;
const SMALL_PLACES: usize = 3;
/// Up to this size, nodes gossip every 250 ms; in larger fleets, up to four times less often.
const QUICK_NODES_MAX: u16 = 50;
