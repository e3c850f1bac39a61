//! Links between regions, aggregated from the tunnels between their nodes.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_api::{Finding, Region, Reported, Tunnel};

use crate::kind::{Kind, Severity};
use crate::reports::Reports;
use crate::words::{listed, percent};

/// The tunnels between two regions, in both directions.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct RegionLink {
    /// Whether any tunnel is open. A peer that is only suspect may have paused briefly.
    is_up: bool,
    /// The shortest round trip, in milliseconds.
    pub rtt_ms: Option<f64>,
    /// The packet loss of each tunnel from 0 to 1, by direction.
    losses: [Vec<f64>; 2],
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub enum LinkFault {
    Down,
    /// It loses this share of the packets, in its worse direction.
    Lossy(f64),
    /// Its round trip takes much longer than its distance explains.
    Slow {
        rtt_ms: f64,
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
        // The last figures of other tunnels describe a lost node, not the route to it.
        if responds(tunnel) {
            link.rtt_ms = [link.rtt_ms, tunnel.rtt_ms].into_iter().flatten().reduce(f64::min);
            link.losses[usize::from(from < to)].extend(tunnel.loss);
        }
    }
    links
}

fn responds(tunnel: &Tunnel) -> bool {
    !matches!(tunnel.condition.as_str(), "suspect" | "unreachable")
}

impl RegionLink {
    /// Returns the worst fault of the link between these regions.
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
        let rtt_ms = self.rtt_ms.filter(|rtt_ms| *rtt_ms > expected_ms * SLOW_FACTOR + SLOW_MS)?;
        Some(LinkFault::Slow { rtt_ms, expected_ms })
    }
}

/// Returns the faults of links between live nodes. Dead nodes are a problem of their own.
pub(crate) fn findings(reports: &Reports) -> Vec<Finding> {
    let live: BTreeSet<_> =
        reports.nodes.iter().filter(|node| node.alive && !node.draining).map(|node| &node.name).collect();
    let tunnels: Vec<_> = reports
        .tunnels
        .iter()
        .filter(|tunnel| live.contains(&tunnel.item.node) && live.contains(&tunnel.reporter))
        .collect();
    let region = |name: &str| reports.regions.iter().find(|region| region.name.as_str() == name);
    let links = region_links(tunnels.iter().copied());
    let mut faults: BTreeMap<_, _> = links
        .iter()
        .filter_map(|(ends, link)| Some((*ends, link.fault(region(ends.0)?, region(ends.1)?)?)))
        .collect();
    let mut findings = Vec::from_iter(blocked_tunnels(&tunnels, &links));
    for name in reports.regions.iter().map(|region| region.name.as_str()) {
        let own: Vec<_> = links.keys().filter(|(one, other)| [*one, *other].contains(&name)).collect();
        let slow = own.iter().map(|ends| match faults.get(*ends)? {
            LinkFault::Slow { rtt_ms, .. } => {
                Some(format!("{rtt_ms:.0} ms to {}", if ends.0 == name { ends.1 } else { ends.0 }))
            }
            LinkFault::Down | LinkFault::Lossy(_) => None,
        });
        if let Some(round_trips) = slow.collect::<Option<Vec<_>>>().filter(|slow| slow.len() > 1) {
            faults.retain(|ends, _| !own.contains(&ends));
            let cause = format!("all its round trips are long: {}", listed(&round_trips));
            let summary = format!("region {name} is slow to reach");
            let finding =
                Kind::RegionSlow.finding(Severity::Warning, &format!("network of {name}"), summary, cause);
            findings.push(Finding { region: Some(name.to_owned()), ..finding });
        }
    }
    findings
        .extend(faults.into_iter().map(|((one, other), fault)| describe(&format!("{one} - {other}"), fault)));
    findings
}

fn describe(link: &str, fault: LinkFault) -> Finding {
    let (kind, state, cause) = match fault {
        LinkFault::Down => {
            (Kind::LinkDown, "is down", "both regions have live nodes, but no tunnel between them".to_owned())
        }
        LinkFault::Lossy(loss) => {
            (Kind::LinkLossy, "is lossy", format!("the network loses {} of the packets", percent(loss)))
        }
        LinkFault::Slow { rtt_ms, expected_ms } => (
            Kind::LinkSlow,
            "is slow",
            format!("a round trip takes {rtt_ms:.0} ms; the distance explains {expected_ms:.0} ms"),
        ),
    };
    kind.finding(Severity::critical_if(fault == LinkFault::Down), link, format!("link {link} {state}"), cause)
}

/// Finds live nodes that cannot reach each other, although the link between their regions is up.
fn blocked_tunnels(
    tunnels: &[&Reported<Tunnel>],
    links: &BTreeMap<(&str, &str), RegionLink>,
) -> Option<Finding> {
    let is_blocked = |Reported { reporter_region, item: tunnel, .. }: &Reported<Tunnel>| {
        let [from, to] = [reporter_region.as_str(), tunnel.region.as_str()];
        let has_failed = tunnel.condition == "unreachable" && tunnel.reason.is_some()
            || !tunnel.unreachable_ports.is_empty();
        has_failed && links.get(&(from.min(to), from.max(to))).is_none_or(|link| link.is_up)
    };
    let blocked = tunnels.iter().filter(|tunnel| is_blocked(tunnel));
    let pairs: Vec<_> =
        blocked.map(|tunnel| format!("{} to {}", tunnel.reporter, tunnel.item.node)).collect();
    (!pairs.is_empty()).then(|| {
        let summary = "tunnels between live nodes are missing".to_owned();
        Kind::LinkDown.finding(Severity::Warning, "nodes", summary, format!("from {}", listed(&pairs)))
    })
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
