//! Finds nodes and regions that are down, overloaded or out of service.

use std::collections::BTreeMap;

use graticule_node_api::{Finding, Node, Region};

use crate::kind::{Kind, Severity};
use crate::reports::Reports;
use crate::words::listed;

pub(crate) fn findings(reports: &Reports) -> Vec<Finding> {
    let mut findings = Vec::from_iter(differing_documents(&reports.nodes));
    for region in &reports.regions {
        let nodes = reports.nodes_of(region);
        let located = |finding, nodes: &[&Node]| Finding {
            region: Some(region.name.to_string()),
            nodes: names(nodes),
            ..finding
        };
        findings.extend(of_region(reports, region, &nodes));
        findings.extend(nodes.iter().filter_map(|node| Some(located(restarting(reports, node)?, &[node]))));
        if nodes.iter().any(|node| node.alive) {
            findings.extend(
                nodes.iter().filter_map(|node| Some(located(of_node(reports, region, node)?, &[node]))),
            );
        }
    }
    findings
}

fn of_region(reports: &Reports, region: &Region, nodes: &[&Node]) -> Option<Finding> {
    let name = region.name.as_str();
    let mut names = names(nodes);
    if nodes.is_empty() {
        names.extend(reports.departed.iter().filter(|(_, of)| of == name).map(|(node, _)| node.clone()));
    }
    let (kind, severity, state, cause) = if names.is_empty() {
        (
            Kind::RegionDown,
            Severity::Notice,
            "has no nodes",
            "it is in the fleet document, but no node of it is known".to_owned(),
        )
    } else if nodes.iter().all(|node| node.state == "left") {
        let is_intended = region.cordoned || reports.unused_regions.iter().any(|unused| unused == name);
        let severity = if is_intended { Severity::Notice } else { Severity::Warning };
        (Kind::RegionDown, severity, "has no nodes", format!("{} left after a drain", listed(&names)))
    } else if nodes.iter().all(|node| !node.alive && (node.cordoned || node.state == "left")) {
        (Kind::RegionDown, Severity::Notice, "is cordoned and down", CORDONED.to_owned())
    } else if nodes.iter().all(|node| !node.alive) {
        (Kind::RegionDown, Severity::Critical, "is down", format!("no answer from {}", listed(&names)))
    } else if region.cordoned {
        (Kind::Cordoned, Severity::Notice, "is cordoned", CORDONED.to_owned())
    } else {
        return None;
    };
    let finding = kind.finding(severity, &format!("region {name}"), format!("region {name} {state}"), cause);
    Some(Finding { region: Some(name.to_owned()), nodes: names, ..finding })
}

/// Such a node cannot report for much of the time, in which its last word counts.
fn restarting(reports: &Reports, node: &Node) -> Option<Finding> {
    let name = node.name.as_str();
    if node.state == "left" {
        return None;
    }
    let Some(status) = reports.status_of(node).filter(|status| node.alive && status.error.is_none()) else {
        let is_same = |finding: &&Finding| Kind::NodeRestarting.is_of(finding) && finding.subject == name;
        return reports.earlier.iter().find(is_same).cloned();
    };
    let cause = format!("it has crashed or been killed {} times within an hour", status.crash_loop?);
    Some(Kind::NodeRestarting.finding(
        Severity::Warning,
        name,
        format!("node {name} keeps restarting"),
        cause,
    ))
}

/// Returns the worst problem of a node.
fn of_node(reports: &Reports, region: &Region, node: &Node) -> Option<Finding> {
    let name = node.name.as_str();
    let found = |kind: Kind, severity, state: &str, cause: &str| {
        Some(kind.finding(severity, name, format!("node {name} {state}"), cause.to_owned()))
    };
    if node.state == "left" {
        return None;
    }
    if !node.alive && node.cordoned {
        return found(Kind::NodeDown, Severity::Notice, "is cordoned and down", CORDONED);
    }
    if !node.alive {
        let mut tunnels = reports.tunnels.iter().filter(|tunnel| tunnel.item.node == node.name);
        let reason = tunnels.find_map(|tunnel| tunnel.item.reason.as_deref());
        return found(Kind::NodeDown, Severity::Warning, "is down", reason.unwrap_or("it does not answer"));
    }
    if node.draining {
        return found(
            Kind::Draining,
            Severity::Notice,
            "is draining",
            "its process ends when its requests have finished",
        );
    }
    let Some(status) = reports.status_of(node) else {
        return found(
            Kind::ReportMissing,
            Severity::Notice,
            "has not reported",
            "its problems are not in this list",
        );
    };
    if let Some(error) = &status.error {
        return found(Kind::NodeDown, Severity::Warning, "is silent", error);
    }
    if status.unready.iter().any(|reason| !matches!(reason.as_str(), "cordoned" | "draining")) {
        return found(Kind::NodeNotReady, Severity::Warning, "is not ready", &status.unready.join(", "));
    }
    if status.load >= LOAD_OVERLOADED {
        let cause = format!("load {:.2}, with {} requests in flight", status.load, status.in_flight);
        return found(Kind::NodeOverloaded, Severity::Warning, "is overloaded", &cause);
    }
    if node.cordoned && !region.cordoned {
        return found(Kind::Cordoned, Severity::Notice, "is cordoned", CORDONED);
    }
    None
}

fn differing_documents(nodes: &[Node]) -> Option<Finding> {
    let mut by_digest = BTreeMap::<_, Vec<_>>::new();
    for node in nodes.iter().filter(|node| node.alive) {
        by_digest.entry(&node.policy_digest).or_default().push(node);
    }
    let mut groups: Vec<_> = by_digest.into_values().collect();
    groups.sort_by_key(Vec::len);
    groups.pop();
    let nodes = names(&groups.concat());
    (!nodes.is_empty()).then(|| {
        let summary = "nodes use different documents".to_owned();
        let cause = format!("those of {} differ, which is normal during a change", listed(&nodes));
        Finding { nodes, ..Kind::DocumentsDiffer.finding(Severity::Notice, "fleet", summary, cause) }
    })
}

fn names(nodes: &[&Node]) -> Vec<String> {
    nodes.iter().map(|node| node.name.to_string()).collect()
}

const CORDONED: &str = "an operator has taken its traffic away";
/// From this load on, requests avoid a region.
const LOAD_OVERLOADED: f32 = 0.95;
