//! The hosts of tenants, and the state of their automatic certificates.

use std::time::Duration;

use graticule_node_api::{Domain, List};

use super::{Cell, Row, Screen, titles, value};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "certificates",
    summary: "domains of tenants, and the state of their automatic certificates",
    columns: |_| titles(&["HOST", "STATE", "EXPIRES UTC", "TENANT", "KEY IN", "PROBLEM"]),
    lists: &[List::Domains],
    rows,
    detail: |fleet, key| value(fleet.domains.items.get(key)),
    ..Screen::PLAIN
};

/// Returns the domains, those with problems first.
fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    let mut domains: Vec<_> = fleet.domains.items.iter().collect();
    domains.sort_by_key(|(_, domain)| (level(domain) != Level::Error, level(domain) != Level::Warning));
    let row = |(key, domain): (&String, &Domain)| Row {
        key: key.clone(),
        cells: vec![
            Cell::text(&domain.host),
            Cell::text(&domain.state).at(level(domain)),
            Cell::text(Domain::shown_time(domain.expires)),
            Cell::text(&domain.tenant),
            Cell::text(domain.regions.join(" ")),
            Cell::text(domain.error.as_deref().unwrap_or_default()),
        ],
    };
    domains.into_iter().map(row).collect()
}

fn level(domain: &Domain) -> Level {
    match domain.state.as_str() {
        "failed" | "overdue" => Level::Error,
        "pending" | "unresolved" => Level::Warning,
        _ => Level::Normal,
    }
}
