//! The hosts of tenants, and the state of their automatic certificates.

use graticule_node_api::{Domain, List};

use super::{Cell, Row, Screen, titles};
use crate::description::{Description, joined};
use crate::fleet::Fleet;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "certificates",
    summary: "domains of tenants, and the state of their automatic certificates",
    columns: |_| titles(&["HOST", "STATE", "EXPIRES UTC", "TENANT", "KEY IN", "PROBLEM"]),
    aliases: &["certs", "domains"],
    prose: &["PROBLEM"],
    optional: &["KEY IN", "TENANT"],
    lists: &[List::Domains],
    rows,
    detail,
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let domain = fleet.domains.items.get(key)?;
    let time = |time: Option<u64>| time.map(|_| format!("{} UTC", Domain::shown_time(time)));
    Some(
        Description::default()
            .field("Host", &domain.host)
            .field("Tenant", &domain.tenant)
            .marked("State", &domain.state, level(domain))
            .optional("Problem", domain.error.as_ref())
            .optional("Expires", time(domain.expires))
            .optional("Renewal", time(domain.renews))
            .optional("Next attempt", time(domain.next_attempt))
            .optional("Serial number", domain.serial.as_ref())
            .field("Key in", joined(&domain.regions))
            .optional("Ordered by", domain.orderer.as_ref()),
    )
}

/// Returns the domains, those with problems first.
fn rows(fleet: &Fleet, _: &RequestFilter) -> Vec<Row> {
    let mut domains: Vec<_> = fleet.domains.items.iter().collect();
    domains.sort_by_key(|(_, domain)| (level(domain) != Level::Error, level(domain) != Level::Warning));
    let row = |(key, domain): (&String, &Domain)| Row {
        key: key.clone(),
        tenant: Some(domain.tenant.clone()),
        region: None,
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
        "failed" | "overdue" | "key-lost" => Level::Error,
        "pending" | "unresolved" => Level::Warning,
        _ => Level::Normal,
    }
}
