//! Finds faults of the links between regions.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_api::links::{LinkFault, RegionLink, region_links};
use graticule_node_api::{Finding, Reported, Tunnel};

use crate::kind::{Kind, Severity};
use crate::reports::Reports;
use crate::words::{listed, percent};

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
