//! Every tenant with its rules.

use std::time::Duration;

use graticule_node_api::{List, Tenant};

use super::{Cell, Row, Screen, titles, value};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "tenants",
    summary: "rules of each tenant, and the regions that serve it",
    columns: |_| titles(&["TENANT", "VERSION", "STATE", "REGIONS", "POOLS", "CLAIMS"]),
    lists: &[List::Tenants],
    rows,
    detail: |fleet, key| value(fleet.tenants.items.get(key)),
    ..Screen::PLAIN
};

fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    fleet.tenants.items.values().map(row).collect()
}

fn row(tenant: &Tenant) -> Row {
    let state = if tenant.kept { "newer refused" } else { "current" };
    let regions: Vec<_> = tenant.tiers.iter().flatten().map(ToString::to_string).collect();
    let pools: Vec<_> = tenant.pools.iter().map(ToString::to_string).collect();
    let cells = vec![
        Cell::text(&tenant.id),
        Cell::number(tenant.version as f64, 0),
        Cell::text(state).at_if(Level::Warning, tenant.kept),
        Cell::text(regions.join(" ")),
        Cell::text(pools.join(" ")),
        Cell::text(tenant.claims.join(", ")),
    ];
    Row { key: tenant.id.clone(), cells }
}
