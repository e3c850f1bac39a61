//! Metrics of the pools in this node's region.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_policy::policy::{PoolIndex, PoolName, Tenant, TenantId, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::pool::{Condition, PoolId, PoolState, TenantPools};

use super::{Exposition, MonotonicSums, TenantSeries};

/// The gauges of one pool, or of all pools of tenants without a label of their own.
#[derive(Debug, Default, Clone, Copy)]
struct Sum {
    usable: u64,
    failed: u64,
    unchecked: u64,
    ejected: u64,
    refused: u64,
    requests: u64,
    waiting: u64,
    connecting: u64,
    panicking: u64,
    /// Whether any of the pools should have backends now.
    needs_backends: bool,
}

/// The counters of pools and retries, by label.
#[derive(Debug, Default)]
pub struct PoolCounters {
    /// Retries that the budget permitted, and those that it denied.
    retries: MonotonicSums<TenantId, String, 2>,
    /// The number of refusals by the limits of a pool.
    refusals: MonotonicSums<(Option<TenantId>, String), Labels, 1>,
}

/// Tenant and pool.
type Labels = (String, String);

/// Adds the metric families of pools and retries.
pub fn write_pools(
    snapshot: &Snapshot,
    tenants: &TenantSeries,
    counters: &mut PoolCounters,
    page: &mut Exposition,
) {
    let (pools, saved) = sums(snapshot, tenants);
    counters.collect(snapshot, tenants);
    backends(&pools, page);
    gauges(&pools, page);
    refusals(&pools, tenants, counters, page);
    retries(&saved, tenants, counters, page);
}

fn gauges(pools: &PoolSums<'_>, page: &mut Exposition) {
    for (name, help, value) in GAUGES {
        page.gauges(name, help);
        for ((tenant, pool), sum) in pools {
            page.sample(&[("tenant", tenant), ("pool", pool)], value(sum) as f64);
        }
    }
}

fn refusals(pools: &PoolSums<'_>, tenants: &TenantSeries, counters: &PoolCounters, page: &mut Exposition) {
    page.counters("graticule_pool_limit_refusals_total", "Refusals by the limits of a pool.");
    let counted: BTreeSet<_> = tenants.series().map(|(label, _)| label).collect();
    let counted = pools.keys().filter(|(tenant, _)| counted.contains(tenant));
    let mut refusals: BTreeMap<_, _> = counted.map(|(tenant, pool)| ((*tenant, pool), 0)).collect();
    refusals.extend(
        counters.refusals.reported().map(|((tenant, pool), [count])| ((tenant.as_str(), pool), *count)),
    );
    for ((tenant, pool), count) in refusals {
        page.sample(&[("tenant", tenant), ("pool", pool)], tenants.shown(tenant, count) as f64);
    }
}

fn retries(
    saved: &BTreeMap<&str, u64>,
    tenants: &TenantSeries,
    counters: &PoolCounters,
    page: &mut Exposition,
) {
    let mut retries: BTreeMap<_, _> = saved.keys().map(|tenant| (*tenant, [0; 2])).collect();
    retries.extend(counters.retries.reported().map(|(tenant, counts)| (tenant.as_str(), *counts)));
    for (at, (name, help)) in RETRIES.into_iter().enumerate() {
        page.counters(name, help);
        for (tenant, counts) in &retries {
            page.sample(&[("tenant", tenant)], tenants.shown(tenant, counts[at]) as f64);
        }
    }
    page.gauges("graticule_retries_saved", "Retries that the budget currently permits.");
    for (tenant, saved) in saved {
        page.sample(&[("tenant", tenant)], *saved as f64);
    }
}

fn backends(pools: &PoolSums<'_>, page: &mut Exposition) {
    page.gauges("graticule_pool_backends", "Backends of a pool, by condition.");
    for ((tenant, pool), sum) in pools.iter().filter(|(_, sum)| sum.needs_backends) {
        let Sum { usable, failed, unchecked, ejected, refused, .. } = *sum;
        let conditions =
            [("usable", usable), ("failed", failed), ("unchecked", unchecked), ("ejected", ejected)];
        // Hardly any pool has refused backends, so the others are spared the series.
        let refused = (refused > 0).then_some(("refused", refused));
        for (condition, count) in conditions.into_iter().chain(refused) {
            page.sample(&[("tenant", tenant), ("pool", pool), ("condition", condition)], count as f64);
        }
    }
}

/// A gauge of pools: its name, its help text, and the function that reads it.
type Row = (&'static str, &'static str, fn(&Sum) -> u64);
/// The gauges by the labels of tenant and pool.
type PoolSums<'s> = BTreeMap<(&'s str, String), Sum>;
type Sums<'s> = (PoolSums<'s>, BTreeMap<&'s str, u64>);

/// Returns the gauges of all pools, and the number of retries that the budgets currently permit, by
/// label.
fn sums<'s>(snapshot: &'s Snapshot, tenants: &TenantSeries) -> Sums<'s> {
    let mut pools = BTreeMap::<_, Sum>::new();
    let mut saved = BTreeMap::new();
    let idle = idle(snapshot, tenants);
    for (tenant, known) in known(snapshot) {
        let label = tenants.label(&tenant.id);
        *saved.entry(label).or_default() += u64::from(known.budget.saved());
        let label = if idle.contains(&tenant.id) { tenant.id.as_str() } else { label };
        for (index, state) in states(tenant, known) {
            pools.entry((label, pool_label(label, tenant, index))).or_default().add(state);
        }
    }
    for (name, _, state) in snapshot.pools.shared(&snapshot.policy.fleet, snapshot.here.region) {
        pools.entry((PoolId::SHARED, name.to_string())).or_default().add(state);
    }
    (pools, saved)
}

/// Returns the tenants whose pools have series of their own although the tenants have no label for their
/// requests: those with a pool that is down, and as many others as there is room for. The series of
/// pools are gauges, so no count is lost when this set changes.
fn idle<'s>(snapshot: &'s Snapshot, tenants: &TenantSeries) -> BTreeSet<&'s TenantId> {
    let (down_max, others_max) = tenants.label_capacity();
    let without_label = |(tenant, _): &(&Tenant, _)| tenants.label(&tenant.id) == TenantSeries::OTHER;
    let is_down = |(tenant, known): &(&Tenant, &TenantPools)| {
        states(tenant, known).any(|(_, state)| {
            needs_backends(state)
                && !state.members().iter().any(|member| member.condition == Condition::Usable)
        })
    };
    let (down, others): (Vec<_>, Vec<_>) = known(snapshot).filter(without_label).partition(is_down);
    let named = down.into_iter().take(down_max).chain(others.into_iter().take(others_max));
    named.map(|(tenant, _)| &tenant.id).collect()
}

/// A pool that is scaled to zero must not look down to alerts, unless requests wait for it.
fn needs_backends(state: &PoolState) -> bool {
    !state.is_scaled_to_zero() || state.counts().all_waiting() > 0
}

fn known(snapshot: &Snapshot) -> impl Iterator<Item = (&Tenant, &TenantPools)> {
    let tenants = (0..).zip(&snapshot.policy.tenants);
    tenants.filter_map(|(at, tenant)| Some((&**tenant, snapshot.pools.of(TenantIndex(at))?)))
}

fn states<'s>(tenant: &Tenant, known: &'s TenantPools) -> impl Iterator<Item = (PoolIndex, &'s PoolState)> {
    tenant.pool_indexes().filter_map(|index| Some((index, &**known.own_pool(index)?)))
}

fn pool_label(label: &str, tenant: &Tenant, index: PoolIndex) -> String {
    if label == TenantSeries::OTHER { label.to_owned() } else { own_name(tenant, index).to_owned() }
}

fn own_name(tenant: &Tenant, index: PoolIndex) -> &str {
    tenant.pool_name(index).map_or(UNNAMED, PoolName::as_str)
}

impl PoolCounters {
    /// Updates the counters from the current state.
    fn collect(&mut self, snapshot: &Snapshot, tenants: &TenantSeries) {
        let retries = known(snapshot).map(|(tenant, known)| {
            let counts = [known.budget.taken(), known.budget.denied()];
            (tenant.id.clone(), tenants.label(&tenant.id).to_owned(), counts)
        });
        self.retries.collect(retries, |tenant| tenant == TenantSeries::OTHER);
        let refused =
            |state: &PoolState| [state.counts().requests.refused() + state.counts().connecting.refused()];
        let refusals = known(snapshot).flat_map(|(tenant, known)| {
            states(tenant, known).map(|(index, state)| {
                let label = tenants.label(&tenant.id);
                let source = (Some(tenant.id.clone()), own_name(tenant, index).to_owned());
                let labels = (label.to_owned(), pool_label(label, tenant, index));
                (source, labels, refused(state))
            })
        });
        let shared =
            snapshot.pools.shared(&snapshot.policy.fleet, snapshot.here.region).map(|(name, _, state)| {
                ((None, name.to_string()), (PoolId::SHARED.to_owned(), name.to_string()), refused(state))
            });
        self.refusals.collect(refusals.chain(shared), |(tenant, _)| tenant == TenantSeries::OTHER);
    }
}

impl Sum {
    fn add(&mut self, state: &PoolState) {
        for member in state.members() {
            *match member.condition {
                Condition::Usable | Condition::Standby => &mut self.usable,
                Condition::Failed => &mut self.failed,
                Condition::Unchecked => &mut self.unchecked,
                Condition::Ejected(_) => &mut self.ejected,
                Condition::Refused(_) => &mut self.refused,
            } += 1;
        }
        let counts = state.counts();
        self.requests += u64::from(counts.requests.in_flight());
        self.waiting += u64::from(counts.all_waiting());
        self.needs_backends |= needs_backends(state);
        self.connecting += u64::from(counts.connecting.in_flight());
        self.panicking += u64::from(state.is_panic());
    }
}

const GAUGES: [Row; 4] = [
    ("graticule_pool_requests_in_flight", "Requests in flight at a pool.", |sum| sum.requests),
    ("graticule_pool_requests_waiting", "Requests that wait for a slot of a pool.", |sum| sum.waiting),
    ("graticule_pool_connecting", "Requests that wait for a new connection to a pool.", |sum| sum.connecting),
    ("graticule_pool_panic", "Pools that ignore ejections, because too few backends are left.", |sum| {
        sum.panicking
    }),
];
/// In the order of [`PoolCounters::retries`].
const RETRIES: [(&str, &str); 2] = [
    ("graticule_retries_total", "Retries that the budget permitted."),
    ("graticule_retries_denied_total", "Retries that were denied because the budget was exhausted."),
];
/// The label of the pool that has no name in the document.
const UNNAMED: &str = "default";

#[cfg(test)]
mod tests {
    use graticule_node_atomics::Moment;
    use graticule_node_policy::policy::testing::{document, policy};
    use graticule_node_routing::decide::testing::snapshot;

    use super::*;
    use crate::metrics::ByRole;

    #[test]
    fn retries_and_refusals_are_counted_and_backends_shown_by_condition() {
        let snapshot = snapshot(policy(1, vec![document("x", &[&[0]])]), 0);
        let pools = snapshot.pools.of(TenantIndex(0)).unwrap();
        assert!(pools.budget.take());
        let mut tenants = TenantSeries::new(1);
        let mut page = Exposition::default();
        let mut totals = ByRole::default();
        totals[0].classes[1] = 1;
        tenants.collect([(snapshot.policy.tenants[0].id.clone(), totals)].into_iter(), Moment::default());
        write_pools(&snapshot, &tenants, &mut PoolCounters::default(), &mut page);
        let text = page.text();
        for sample in [
            r#"graticule_pool_backends{tenant="x",pool="default",condition="usable"} 1"#,
            r#"graticule_pool_backends{tenant="x",pool="default",condition="failed"} 0"#,
            r#"graticule_pool_limit_refusals_total{tenant="x",pool="default"} 0"#,
            r#"graticule_retries_total{tenant="x"} 1"#,
            r#"graticule_retries_denied_total{tenant="x"} 0"#,
        ] {
            assert!(text.lines().any(|line| line == sample), "{sample} in {text}");
        }
    }
}
