//! The budgets of tenants, summed up over all nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_api::{Budget, List};
use serde_json::Value;

use super::{Cell, Row, Screen, rate, titles, value};
use crate::fleet::Fleet;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "budgets",
    summary: "demand and use of each budget; a row shows the nodes that use it",
    columns: |_| titles(&["BUDGET", "DEMAND/S", "USED/S", "ENFORCEMENT", "LIMIT", "STEWARD"]),
    lists: &[List::Budgets],
    rows,
    detail,
    ..Screen::PLAIN
};

fn rows(fleet: &Fleet, _: Duration) -> Vec<Row> {
    Budget::totals(fleet.budgets.items.values().map(|state| &state.item)).iter().map(row).collect()
}

fn row(budget: &Budget) -> Row {
    let is_broken = budget.warning().is_some();
    let cells = vec![
        Cell::text(budget.key()),
        rate(budget.demand_per_s)
            .at_if(Level::Warning, budget.demand_per_s > budget.used_per_s * DEMAND_TOLERANCE),
        rate(budget.used_per_s),
        Cell::text(&budget.enforcement).at_if(Level::Error, is_broken),
        Cell::text(budget.limit_shown()),
        Cell::optional(budget.steward.as_ref(), |steward| Cell::text(steward.as_str())),
    ];
    Row { key: budget.key(), cells }
}

fn detail(fleet: &Fleet, key: &str) -> Option<Value> {
    let states = fleet.budgets.items.values().filter(|state| state.item.key() == key);
    let by_node: BTreeMap<_, _> =
        states.map(|state| (state.reporter.as_str(), summary(&state.item))).collect();
    value(Some(&by_node).filter(|by_node| !by_node.is_empty()))
}

fn summary(state: &Budget) -> String {
    let Budget { enforcement, used_per_s, demand_per_s, .. } = state;
    let warning = state.warning().map(|warning| format!("; {warning}")).unwrap_or_default();
    format!(
        "{enforcement}, share {}, {used_per_s:.1} of {demand_per_s:.1} per second{warning}",
        state.share_shown()
    )
}

/// Demand and use are estimates, so small differences do not mean that requests are rejected.
const DEMAND_TOLERANCE: f64 = 1.05;
