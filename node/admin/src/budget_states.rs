//! Describes the budgets of this node.

use std::sync::Arc;

use graticule_node_api::Budget;
use graticule_node_atomics::Moment;
use graticule_node_consensus::quota::Contact;
use graticule_node_policy::policy::{self, BudgetLimit, TenantIndex};
use graticule_node_routing::budget::{Enforcement, Limiter};
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::LeaseStatus;
use graticule_node_tenant_api::quotas::unit_shown;

use super::AdminState;

pub(super) fn describe(limiter: &Arc<Limiter>, leases: &LeaseStatus, now: Moment) -> Budget {
    let Limiter { key, budget, meter, .. } = &**limiter;
    let reading = limiter.reading(now);
    let leases = limiter.leased().map(|_| leases);
    let rounded = |value: f32| (f64::from(value) * 1_000.0).round() / 1_000.0;
    Budget {
        tenant: key.tenant().to_owned(),
        name: budget.name.to_string(),
        limit: budget.limit_shown(),
        unit: unit_shown(budget.unit),
        shadow: budget.shadow,
        enforcement: reading.enforcement.into_str().to_owned(),
        share: reading.share.filter(|_| reading.enforcement != Enforcement::Idle).map(rounded),
        demand_per_s: rounded(reading.demand),
        used_per_s: rounded(reading.usage),
        exceeded: meter.exceeded(),
        in_flight: matches!(budget.limit, BudgetLimit::InFlight(_)).then(|| meter.in_flight()),
        steward: leases.and_then(|leases| leases.leader.clone()),
        problem: leases.and_then(|leases| leases.violation).map(|violation| violation.to_string()),
        remaining: limiter.least_remaining(now).map(u64::from),
    }
}

/// Describes those rate limits and quotas of a tenant that are `selected`.
pub(super) fn describe_selected(
    state: &AdminState,
    snapshot: &Snapshot,
    index: TenantIndex,
    selected: impl Fn(&policy::Budget) -> bool,
) -> Vec<Budget> {
    let (leases, now) = (state.shared.leases.status(), state.clock.now());
    let limiters = snapshot.budgets.of(index).iter().filter(|limiter| selected(&limiter.budget));
    let rates = limiters.map(|limiter| describe(limiter, &leases, now));
    rates.chain(describe_quotas(state, snapshot, index, &selected)).collect()
}

/// Describes those quotas of a tenant that are `selected`. Only those in use have a `remaining`.
pub(super) fn describe_quotas(
    state: &AdminState,
    snapshot: &Snapshot,
    index: TenantIndex,
    selected: impl Fn(&policy::Budget) -> bool,
) -> Vec<Budget> {
    let Some(tenant) = snapshot.policy.tenant(index) else { return Vec::new() };
    let quotas = snapshot.budgets.quotas.of(index, tenant).filter(|(budget, _)| selected(budget));
    let described = quotas.map(|(budget, tallies)| {
        let now_s = state.shared.time.now_s(&*state.clock);
        let remaining = tallies.least_remaining(now_s);
        let has_top_ups = tallies.all().any(|tally| tally.limit_at(now_s) > tally.limit);
        let enforcement = match (remaining, state.shared.quotas.contact()) {
            (None, _) => Enforcement::Idle,
            (Some(_), Contact::Sought | Contact::Established) => Enforcement::Exact,
            (Some(_), Contact::Needless | Contact::Lost) => Enforcement::Approximate,
        };
        let leader = state.history.as_ref().and_then(|history| history.state().status.leader.clone());
        Budget {
            tenant: tenant.id.to_string(),
            name: budget.name.to_string(),
            limit: budget.limit_shown() + if has_top_ups { " and top-ups" } else { "" },
            unit: unit_shown(budget.unit),
            shadow: budget.shadow,
            enforcement: enforcement.into_str().to_owned(),
            exceeded: tallies.common.exceeded(),
            steward: leader,
            remaining,
            ..Budget::default()
        }
    });
    described.collect()
}

/// Returns whether a budget has requests at this node, has rejected some, or would reject them all.
pub(super) fn is_notable(limiter: &Limiter, now: Moment) -> bool {
    let reading = limiter.reading(now);
    reading.demand > 0.0
        || limiter.meter.exceeded() > 0
        || limiter.meter.in_flight() > 0
        || reading.enforcement == Enforcement::NoLease
}
