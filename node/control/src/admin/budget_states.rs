//! Describes the budgets of this node.

use graticule_node_api::Budget;
use graticule_node_link::node_state::LeaseStatus;
use graticule_node_policy::policy::BudgetLimit;
use graticule_node_routing::budget::{Enforcement, Limiter};

pub(super) fn describe(limiter: &Limiter, leases: &LeaseStatus) -> Budget {
    let Limiter { key, budget, meter, .. } = limiter;
    let reading = meter.reading();
    let leases = matches!(budget.limit, BudgetLimit::Fleet { .. }).then_some(leases);
    let rounded = |value: f32| (f64::from(value) * 1_000.0).round() / 1_000.0;
    Budget {
        tenant: key.tenant().to_owned(),
        name: budget.name.to_string(),
        limit: budget.limit.to_string(),
        shadow: budget.shadow,
        enforcement: reading.enforcement.label().to_owned(),
        share: leases.filter(|_| reading.enforcement != Enforcement::Idle).map(|_| rounded(reading.share)),
        demand_per_s: rounded(reading.demand),
        used_per_s: rounded(reading.usage),
        exceeded: meter.exceeded(),
        in_flight: matches!(budget.limit, BudgetLimit::InFlight(_)).then(|| meter.in_flight()),
        steward: leases.and_then(|leases| leases.steward.clone()),
        problem: leases.and_then(|leases| leases.violation).map(|violation| violation.to_string()),
    }
}

/// Returns whether a budget has requests at this node, has rejected some, or would reject them all.
pub(super) fn is_notable(limiter: &Limiter) -> bool {
    let reading = limiter.meter.reading();
    reading.demand > 0.0
        || limiter.meter.exceeded() > 0
        || limiter.meter.in_flight() > 0
        || reading.enforcement == Enforcement::NoLease
}
