//! Links between regions, aggregated from the tunnels between their nodes.

use std::collections::{BTreeMap, BTreeSet};

use crate::reports::Reported;
use crate::types::{Region, Tunnel};

/// The tunnels between two regions, in both directions.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RegionLink {
    /// Whether any tunnel is open. A peer that is only suspect may have paused briefly.
    pub is_up: bool,
    /// The shortest round trip, in milliseconds.
    pub rtt_ms: Option<f64>,
    /// The nodes through which its tunnels take detours around a fault.
    pub via: BTreeSet<String>,
    /// The shortest round trip of the direct tunnels. The others do not measure the link.
    direct_rtt_ms: Option<f64>,
    /// The packet loss of each direct tunnel from 0 to 1, by direction.
    losses: [Vec<f64>; 2],
}

/// What is wrong with a link.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum LinkFault {
    /// It has no open tunnel.
    Down,
    /// It loses this share of the packets, in its worse direction.
    Lossy(f64),
    /// Its round trip takes much longer than its distance explains.
    Slow {
        /// The measured round trip.
        rtt_ms: f64,
        /// That of light in a straight fibre.
        expected_ms: f64,
    },
}

/// Returns the links of all connected pairs of regions. The names in a key are in ascending order.
pub fn region_links<'t>(
    tunnels: impl Iterator<Item = &'t Reported<Tunnel>>,
) -> BTreeMap<(&'t str, &'t str), RegionLink> {
    let mut links = BTreeMap::<_, RegionLink>::new();
    for Reported { reporter_region, item: tunnel, .. } in tunnels {
        let from = reporter_region.as_str();
        let to = tunnel.region.as_str();
        if from == to {
            continue;
        }
        let link = links.entry((from.min(to), from.max(to))).or_default();
        link.is_up |= tunnel.condition != "unreachable";
        if tunnel.avoids_fault() && tunnel.condition != "unreachable" {
            link.via.extend(tunnel.via.iter().map(ToString::to_string));
        }
        // The last figures of other tunnels describe a lost node, not the route to it.
        if responds(tunnel) {
            link.rtt_ms = [link.rtt_ms, tunnel.rtt_ms].into_iter().flatten().reduce(f64::min);
            if tunnel.via.is_none() {
                link.direct_rtt_ms =
                    [link.direct_rtt_ms, tunnel.rtt_ms].into_iter().flatten().reduce(f64::min);
                link.losses[usize::from(from < to)].extend(tunnel.loss);
            }
        }
    }
    links
}

fn responds(tunnel: &Tunnel) -> bool {
    !matches!(tunnel.condition.as_str(), "suspect" | "unreachable")
}

impl RegionLink {
    /// Returns the worst fault of the link between these regions, other than one that a detour hides.
    pub fn fault(&self, one: &Region, other: &Region) -> Option<LinkFault> {
        if !self.is_up {
            return Some(LinkFault::Down);
        }
        let mean = |losses: &Vec<f64>| losses.iter().sum::<f64>() / losses.len().max(1) as f64;
        let loss = self.losses.iter().map(mean).fold(0.0, f64::max);
        if loss >= LOSS_WARNING && self.losses.iter().flatten().sum::<f64>() >= LOSS_SUM_MIN {
            return Some(LinkFault::Lossy(loss));
        }
        let expected_ms = distance_km(one, other) / KM_PER_MS_OF_RTT;
        let rtt_ms = self.direct_rtt_ms.filter(|rtt_ms| *rtt_ms > expected_ms * SLOW_FACTOR + SLOW_MS)?;
        Some(LinkFault::Slow { rtt_ms, expected_ms })
    }
}

/// Returns the great-circle distance between two regions in kilometres.
fn distance_km(a: &Region, b: &Region) -> f64 {
    let [a_lat, a_lon, b_lat, b_lon] =
        [a.latitude, a.longitude, b.latitude, b.longitude].map(f64::to_radians);
    let cosine = a_lat.sin() * b_lat.sin() + a_lat.cos() * b_lat.cos() * (a_lon - b_lon).cos();
    EARTH_RADIUS_KM * cosine.clamp(-1.0, 1.0).acos()
}

const EARTH_RADIUS_KM: f64 = 6_371.0;
/// Light in glass covers 200 km in a millisecond, there and back.
const KM_PER_MS_OF_RTT: f64 = 100.0;
/// Round trips above this multiple of the expected one, plus [`SLOW_MS`], are not explained by detours of cables.
const SLOW_FACTOR: f64 = 2.5;
const SLOW_MS: f64 = 20.0;
/// The share of lost packets that deserves attention.
pub const LOSS_WARNING: f64 = 0.01;
/// A tunnel measures about 50 packets at a time, so one or two lost ones prove nothing.
const LOSS_SUM_MIN: f64 = 0.05;
