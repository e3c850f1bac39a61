//! Finds faults of the links between regions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use graticule_node_api::links::{LinkFault, RegionLink, region_links};
use graticule_node_api::{Finding, Reported, Tunnel};

use crate::kind::{Kind, NAMES_MAX, Severity};
use crate::reports::Reports;
use crate::words::{listed, percent};

/// Returns the faults of links between live nodes. Dead nodes are a problem of their own, and two dial-only nodes have no
/// link of their own.
pub(crate) fn findings(reports: &Reports) -> Vec<Finding> {
    let live: BTreeSet<_> =
        reports.nodes.iter().filter(|node| node.alive && !node.draining).map(|node| &node.name).collect();
    let dial_only: BTreeSet<_> =
        reports.nodes.iter().filter(|node| node.dial_only).map(|node| &node.name).collect();
    let tunnels: Vec<_> = reports
        .tunnels
        .iter()
        .filter(|tunnel| live.contains(&tunnel.item.node) && live.contains(&tunnel.reporter))
        .filter(|tunnel| !(dial_only.contains(&tunnel.item.node) && dial_only.contains(&tunnel.reporter)))
        .collect();
    let region = |name: &str| reports.regions.iter().find(|region| region.name.as_str() == name);
    let links = region_links(tunnels.iter().copied());
    let mut faults: BTreeMap<_, _> = links
        .iter()
        .filter_map(|(ends, link)| Some((*ends, link.fault(region(ends.0)?, region(ends.1)?)?)))
        .collect();
    // The line of an office adds a delay that no distance explains.
    let is_site =
        |name: &str| reports.nodes.iter().any(|node| node.dial_only && node.region.as_str() == name);
    faults.retain(|(one, other), fault| {
        !(matches!(fault, LinkFault::Slow { .. }) && (is_site(one) || is_site(other)))
    });
    let mut findings = Vec::from_iter(blocked_tunnels(&tunnels, &links));
    findings.extend(blocked_ports(&tunnels));
    findings.extend(detours(&tunnels));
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
    findings.extend(faults.into_iter().map(|((one, other), fault)| Finding {
        regions: vec![one.to_owned(), other.to_owned()],
        ..describe(&format!("{one} - {other}"), fault)
    }));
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
            || tunnel.workers_without_tunnel.is_some_and(|count| count > 0);
        has_failed && links.get(&(from.min(to), from.max(to))).is_none_or(|link| link.is_up)
    };
    let blocked = tunnels.iter().filter(|tunnel| is_blocked(tunnel));
    let pairs: Vec<_> =
        blocked.clone().map(|tunnel| format!("{} to {}", tunnel.reporter, tunnel.item.node)).collect();
    (!pairs.is_empty()).then(|| {
        let summary = "tunnels between live nodes are missing".to_owned();
        let cause = format!("from {}", listed(&pairs));
        let nodes = distinct(blocked.flat_map(|tunnel| [&tunnel.reporter, &tunnel.item.node]));
        Finding { nodes, ..Kind::LinkDown.finding(Severity::Warning, "nodes", summary, cause) }
    })
}

/// Finds the ports of workers that are blocked, although requests pass through others.
fn blocked_ports(tunnels: &[&Reported<Tunnel>]) -> Option<Finding> {
    let diverted = tunnels.iter().filter(|tunnel| tunnel.item.workers_without_tunnel == Some(0));
    let ports: Vec<_> = diverted
        .clone()
        .flat_map(|Reported { reporter, item, .. }| {
            item.unreachable_ports
                .iter()
                .map(move |port| format!("{reporter} to port {port} of {}", item.node))
        })
        .collect();
    (!ports.is_empty()).then(|| {
        let summary = "ports of workers are blocked".to_owned();
        let cause =
            format!("from {}; requests are served through other ports, by fewer workers", listed(&ports));
        let blocked = diverted.filter(|tunnel| !tunnel.item.unreachable_ports.is_empty());
        let nodes = distinct(blocked.map(|tunnel| &tunnel.item.node));
        Finding { nodes, ..Kind::LinkDown.finding(Severity::Warning, "ports", summary, cause) }
    })
}

/// Returns one finding for each pair of regions, and each region, with tunnels that take detours.
fn detours(tunnels: &[&Reported<Tunnel>]) -> Vec<Finding> {
    let mut by_link = BTreeMap::<_, Vec<_>>::new();
    for tunnel in
        tunnels.iter().filter(|tunnel| tunnel.item.via.is_some() && tunnel.item.condition != "unreachable")
    {
        let [from, to] = [tunnel.reporter_region.as_str(), tunnel.item.region.as_str()];
        by_link.entry((from.min(to), from.max(to))).or_default().push(*tunnel);
    }
    let finding = |((one, other), detoured): ((&str, &str), Vec<&Reported<Tunnel>>)| {
        let via = distinct(detoured.iter().filter_map(|tunnel| tunnel.item.via.as_ref()));
        let causes = distinct(detoured.iter().filter_map(|tunnel| tunnel.item.detour_cause.as_ref()));
        let nodes = distinct(detoured.iter().flat_map(|tunnel| [&tunnel.reporter, &tunnel.item.node]));
        let link = if one == other { format!("within {one}") } else { format!("{one} - {other}") };
        let summary = format!("link {link} takes a detour via {}", listed(&via));
        let cause = format!("the direct path is {} for {}", causes.join(" or "), listed(&nodes));
        Finding { nodes, ..Kind::LinkDetoured.finding(Severity::Warning, &link, summary, cause) }
    };
    by_link.into_iter().map(finding).collect()
}

fn distinct(names: impl Iterator<Item = impl Display + Ord>) -> Vec<String> {
    names.collect::<BTreeSet<_>>().iter().take(NAMES_MAX).map(ToString::to_string).collect()
}
