//! All certificates: the automatic and uploaded ones of tenants' hosts, and those that nodes have in files.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use graticule_node_api::{Domain, List, NodeCertificate, Reported};

use super::{Cell, Row, Screen, titles};
use crate::description::{Description, joined};
use crate::fleet::Fleet;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "certificates",
    summary: "automatic and uploaded certificates, and the files of all nodes",
    columns: |_| titles(&["HOST", "STATE", "EXPIRES UTC", "TENANT", "KEY IN", "PROBLEM"]),
    aliases: &["certs", "domains"],
    prose: &["PROBLEM"],
    optional: &["KEY IN", "TENANT"],
    lists: &[List::Domains, List::Certificates],
    rows,
    detail,
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    if key == UNREPORTED {
        let reason = "they do not respond, or they or the connected node have an older release";
        return Some(
            Description::default().field("No report from", joined(unreported(fleet))).field("Cause", reason),
        );
    }
    domain_detail(fleet, key).or_else(|| copies_detail(by_certificate(fleet).get(key)?))
}

fn domain_detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let domain = fleet.domains.items.get(key)?;
    let time = |time: Option<u64>| time.map(|_| format!("{} UTC", Domain::shown_time(time)));
    Some(
        Description::default()
            .field("Host", &domain.host)
            .field("Tenant", &domain.tenant)
            .marked("State", &domain.state, level(&domain.state))
            .optional("Problem", domain.error.as_ref())
            .optional("Expires", time(domain.expires))
            .optional("Renewal", time(domain.renews))
            .optional("Next attempt", time(domain.next_attempt))
            .optional("Issuer", domain.issuer.as_ref())
            .optional("Serial number", domain.serial.as_ref())
            .field("Key in", joined(&domain.regions))
            .optional("Ordered by", domain.orderer.as_ref()),
    )
}

fn copies_detail(copies: &[&Reported<NodeCertificate>]) -> Option<Description> {
    let NodeCertificate { kind, name, state, expires } = &copies.first()?.item;
    let origin = match kind.as_str() {
        "mesh" => format!("the identity of the node {name}"),
        "upload" => format!("uploaded for {name}, but covers none of its hosts"),
        table => format!("`{name}` in `{table}.certificates`"),
    };
    Some(
        Description::default()
            .field("Certificate", origin)
            .marked("State", state, level(state))
            .field("Expires", format!("{} UTC", Domain::shown_time(Some(*expires))))
            .field("Nodes", joined(copies.iter().map(|copy| &copy.reporter))),
    )
}

/// Returns all certificates, those with problems first.
fn rows(fleet: &Fleet, _: &RequestFilter) -> Vec<Row> {
    let mut rows: Vec<_> = fleet.domains.items.iter().map(|(key, domain)| domain_row(key, domain)).collect();
    rows.extend(by_certificate(fleet).iter().filter_map(|(key, copies)| copies_row(key, copies)));
    let nodes = unreported(fleet);
    if !nodes.is_empty() {
        let problem = format!("no report from {}", joined(nodes));
        rows.push(row(UNREPORTED, [UNREPORTED, "unknown", "-", "", "", &problem]));
    }
    rows.sort_by_key(|row| Reverse(row.cells[STATE_COLUMN].level));
    rows
}

fn domain_row(key: &str, domain: &Domain) -> Row {
    let Domain { host, state, expires, tenant, regions, error, .. } = domain;
    let problem = error.as_deref().unwrap_or_default();
    row(key, [host, state, &Domain::shown_time(*expires), tenant, &regions.join(" "), problem])
        .of_tenant(tenant)
}

fn copies_row(key: &str, copies: &[&Reported<NodeCertificate>]) -> Option<Row> {
    let NodeCertificate { kind, name, state, expires } = &copies.first()?.item;
    let title = format!("({kind}) {name}");
    let expires = Domain::shown_time(Some(*expires));
    if kind == "upload" {
        // Nodes know an upload also where its key may not be.
        return Some(row(key, [&title, state, &expires, name, "", "covers no host"]).of_tenant(name));
    }
    let regions: BTreeSet<_> = copies.iter().map(|copy| copy.reporter_region.as_str()).collect();
    Some(row(key, [&title, state, &expires, "", &Vec::from_iter(regions).join(" "), ""]))
}

fn row(key: &str, texts: [&str; 6]) -> Row {
    let mut cells = texts.map(Cell::text);
    cells[STATE_COLUMN].level = level(texts[STATE_COLUMN]);
    Row::new(key, cells.into())
}

/// Groups the copies of each certificate. A node that has missed a renewal gets a row of its own.
fn by_certificate(fleet: &Fleet) -> BTreeMap<String, Vec<&Reported<NodeCertificate>>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for copy in fleet.certificates.items.values() {
        let NodeCertificate { kind, name, expires, .. } = &copy.item;
        groups.entry(format!("{kind}/{name}/{expires}")).or_default().push(copy);
    }
    groups
}

/// Returns the nodes whose certificates are unknown, unless they have left. Each has at least that of the mesh.
fn unreported(fleet: &Fleet) -> Vec<&str> {
    if !fleet.is_loaded(List::Certificates) {
        return Vec::new();
    }
    let reporters: BTreeSet<_> = fleet.certificates.items.values().map(|copy| &copy.reporter).collect();
    let nodes =
        fleet.nodes.items.values().filter(|node| node.state != "left" && !reporters.contains(&node.name));
    nodes.map(|node| node.name.as_str()).collect()
}

fn level(state: &str) -> Level {
    match state {
        "failed" | "overdue" | "key-lost" | "expired" => Level::Error,
        "pending" | "unresolved" | "expiring" | "unused" | "unknown" => Level::Warning,
        _ => Level::Normal,
    }
}

const STATE_COLUMN: usize = 1;
/// The key and the name of the row for nodes without a report.
const UNREPORTED: &str = "(files of nodes)";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::view::testing;

    fn copy(node: &str, state: &str, expires: u64) -> (String, serde_json::Value) {
        let item = json!({"kind": "ingress", "name": "shop", "state": state, "expires": expires});
        testing::reported(node, "eu-central", "ingress/shop", &item)
    }

    #[test]
    fn copies_share_a_row_unless_a_node_has_missed_a_renewal() {
        let copies = [
            copy("eu-central-1", "valid", 9),
            copy("eu-central-2", "valid", 9),
            copy("us-east-1", "expired", 1),
            copy("ap-south-1", "expired", 1),
        ];
        let fleet = testing::fleet_after([testing::list(List::Certificates, copies)]);
        let keys: Vec<_> = rows(&fleet, &RequestFilter::default()).into_iter().map(|row| row.key).collect();
        assert_eq!(keys, ["www.acme.example", "ingress/shop/1", "acme.example", "ingress/shop/9"]);
        assert_eq!(
            testing::fields(&detail(&fleet, &keys[3]).unwrap())[3],
            "Nodes: eu-central-1, eu-central-2"
        );
    }

    #[test]
    fn live_and_dead_nodes_without_a_report_are_named() {
        let fleet =
            testing::fleet_after([testing::list(List::Certificates, [copy("eu-central-1", "valid", 9)])]);
        assert_eq!(
            rows(&fleet, &RequestFilter::default())[1].cells[5].text,
            "no report from ap-south-1, eu-central-2, us-east-1"
        );
    }
}
