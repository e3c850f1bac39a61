//! Every tenant with its rules.

use std::time::Duration;

use graticule_node_api::{List, Tenant};

use super::{Cell, Row, Screen, titles, value};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "tenants",
    summary: "rules of each tenant, and the regions that serve it",
    columns: |fleet| {
        let mut columns = titles(&["TENANT", "VERSION", "STATE", "REGIONS", "POOLS", "CLAIMS"]);
        if has_plans(fleet) {
            columns.insert(PLAN_COLUMN, "PLAN".into());
        }
        columns
    },
    lists: &[List::Tenants],
    rows,
    detail: |fleet, key| value(fleet.tenants.items.get(key)),
    ..Screen::PLAIN
};

fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    let has_plans = has_plans(fleet);
    fleet.tenants.items.values().map(|tenant| row(tenant, has_plans)).collect()
}

fn has_plans(fleet: &Fleet) -> bool {
    fleet.tenants.items.values().any(|tenant| tenant.plan.is_some())
}

fn row(tenant: &Tenant, has_plans: bool) -> Row {
    let state = match (tenant.kept, tenant.suspended) {
        (true, _) => "newer refused",
        (false, true) => "suspended",
        (false, false) => "current",
    };
    let regions: Vec<_> = tenant.tiers.iter().flatten().map(ToString::to_string).collect();
    let pools: Vec<_> = tenant.pools.iter().map(ToString::to_string).collect();
    let mut cells = vec![
        Cell::text(&tenant.id),
        Cell::number(tenant.version as f64, 0),
        Cell::text(state).at_if(Level::Warning, tenant.kept),
        Cell::text(regions.join(" ")),
        Cell::text(pools.join(" ")),
        Cell::text(tenant.claims.join(", ")),
    ];
    if has_plans {
        cells.insert(PLAN_COLUMN, Cell::optional(tenant.plan.as_deref(), Cell::text));
    }
    Row { key: tenant.id.clone(), cells }
}

const PLAN_COLUMN: usize = 1;

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn plans_have_a_column_if_any_tenant_has_one() {
        let mut fleet = Fleet::default();
        assert_eq!((SCREEN.columns)(&fleet)[1], "VERSION");
        let tenant = json!({
            "id": "acme", "version": 1, "plan": "pro", "suspended": true, "claims": [], "tiers": [],
            "receive": "any", "pools": [],
        });
        fleet.tenants.items.insert("acme".to_owned(), serde_json::from_value(tenant).unwrap());
        assert_eq!((SCREEN.columns)(&fleet)[1], "PLAN");
        let cells = rows(&fleet, Duration::ZERO).remove(0).cells;
        assert_eq!((cells[1].text.as_str(), cells[3].text.as_str()), ("pro", "suspended"));
    }
}
