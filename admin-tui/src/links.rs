//! Links between regions, aggregated from the tunnels between their nodes.

use std::collections::BTreeMap;

use graticule_node_api::Region;

use crate::fleet::Fleet;
use crate::theme::Level;

/// The link between two regions.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct RegionLink {
    /// Tunnels in either direction.
    pub tunnels: usize,
    /// Tunnels that can carry requests.
    pub usable: usize,
    /// The shortest round trip, in milliseconds.
    pub rtt_ms: Option<f64>,
    /// The highest packet loss of a tunnel, from 0 to 1.
    pub loss: f64,
}

/// Returns the links of all connected pairs of regions. The names in a key are in ascending order.
pub(crate) fn region_links(fleet: &Fleet) -> BTreeMap<(&str, &str), RegionLink> {
    let mut links = BTreeMap::<_, RegionLink>::new();
    for tunnel in fleet.tunnels.items.values() {
        let from = tunnel.reporter_region.as_str();
        let to = tunnel.item.region.as_str();
        if from == to {
            continue;
        }
        let link = links.entry((from.min(to), from.max(to))).or_default();
        link.tunnels += 1;
        link.usable += usize::from(tunnel.item.condition == "usable");
        link.rtt_ms = [link.rtt_ms, tunnel.item.rtt_ms].into_iter().flatten().reduce(f64::min);
        link.loss = link.loss.max(tunnel.item.loss.unwrap_or_default());
    }
    links
}

impl RegionLink {
    /// Returns the worst problem of a link over `distance_km` with its severity, or `None` if the link
    /// is healthy.
    pub fn problem(&self, distance_km: f64) -> Option<(String, Level)> {
        let expected_ms = distance_km / KM_PER_MS_OF_RTT;
        if self.usable == 0 {
            Some(("down".to_owned(), Level::Error))
        } else if self.loss >= LOSS_WARNING {
            let level = if self.loss >= LOSS_ERROR { Level::Error } else { Level::Warning };
            Some((format!("loses {:.0} %", self.loss * 100.0), level))
        } else {
            let is_slow = |rtt: &f64| *rtt > expected_ms * SLOW_FACTOR + SLOW_MS;
            self.rtt_ms.filter(is_slow).map(|rtt| (format!("slow, {rtt:.0} ms"), Level::Warning))
        }
    }
}

/// Returns the great-circle distance between two regions in kilometres.
pub fn distance_km(a: &Region, b: &Region) -> f64 {
    let [a_lat, a_lon, b_lat, b_lon] =
        [a.latitude, a.longitude, b.latitude, b.longitude].map(f64::to_radians);
    let cosine = a_lat.sin() * b_lat.sin() + a_lat.cos() * b_lat.cos() * (a_lon - b_lon).cos();
    EARTH_RADIUS_KM * cosine.clamp(-1.0, 1.0).acos()
}

const EARTH_RADIUS_KM: f64 = 6_371.0;
/// Light in glass covers 200 km in a millisecond, there and back.
const KM_PER_MS_OF_RTT: f64 = 100.0;
/// Round trips above this multiple of the expected one, plus [`SLOW_MS`], are not explained by detours
/// of cables.
const SLOW_FACTOR: f64 = 2.5;
const SLOW_MS: f64 = 20.0;
pub(crate) const LOSS_WARNING: f64 = 0.01;
const LOSS_ERROR: f64 = 0.05;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_is_the_worst_that_is_wrong() {
        let good = RegionLink { tunnels: 2, usable: 2, rtt_ms: Some(90.0), loss: 0.0 };
        let problem =
            |link: RegionLink| link.problem(6_500.0).map(|(text, level)| format!("{text} {level:?}"));
        assert_eq!(problem(good), None);
        assert_eq!(problem(RegionLink { rtt_ms: Some(250.0), ..good }).unwrap(), "slow, 250 ms Warning");
        assert_eq!(problem(RegionLink { loss: 0.02, ..good }).unwrap(), "loses 2 % Warning");
        assert_eq!(problem(RegionLink { loss: 0.1, ..good }).unwrap(), "loses 10 % Error");
        assert_eq!(problem(RegionLink { usable: 0, loss: 0.1, ..good }).unwrap(), "down Error");
    }

    #[test]
    fn tunnels_of_both_directions_are_one_link() {
        let fleet = crate::view::testing::fleet();
        let links = region_links(&fleet);
        let link = links[&("eu-central", "us-east")];
        assert_eq!((link.tunnels, link.usable), (2, 2));
        assert!(links.keys().all(|(a, b)| a < b));
    }

    #[test]
    fn distance_is_that_of_a_globe() {
        let fleet = crate::view::testing::fleet();
        let region = |name: &str| &fleet.regions.items[name];
        let distance = distance_km(region("eu-central"), region("us-east"));
        assert!((6_400.0..6_700.0).contains(&distance), "{distance}");
        assert!(distance_km(region("us-east"), region("us-east")) < 1.0);
    }
}
