//! Metrics of quotas.

use std::sync::atomic::Ordering;

use graticule_node_consensus::quota::Contact;
use graticule_node_policy::policy::TenantIndex;
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::QuotaControl;
use graticule_node_telemetry_core::metrics::{Exposition, TenantSeries};

/// Adds the metric families if there are quotas. Only tenants with a label of their own get series.
pub(super) fn write(
    snapshot: &Snapshot,
    tenants: &TenantSeries,
    control: &QuotaControl,
    now_s: u64,
    page: &mut Exposition,
) {
    if snapshot.budgets.quotas.is_empty() {
        return;
    }
    let all = (0..).map(TenantIndex).zip(&snapshot.policy.tenants);
    let labelled = all.filter(|(_, tenant)| tenants.label(&tenant.id) == tenant.id.as_str());
    let quotas: Vec<_> = labelled
        .flat_map(|(index, tenant)| {
            snapshot.budgets.quotas.of(index, tenant).map(move |quota| (tenant, quota))
        })
        .map(|(tenant, (budget, tallies))| {
            ([("tenant", tenant.id.as_str()), ("budget", &*budget.name)], tallies)
        })
        .collect();

    page.counters("graticule_quota_requests_total", "Requests that a quota has counted, by result.");
    for ([tenant, budget], tallies) in &quotas {
        for (result, count) in
            [("admitted", tallies.common.admitted()), ("exceeded", tallies.common.exceeded())]
        {
            page.sample(
                &[*tenant, *budget, ("result", result)],
                tenants.shown_since_start(tenant.1, count) as f64,
            );
        }
    }
    let help = "The used part of a quota that this node has served lately; of the fullest consumer if each has its own.";
    page.gauges("graticule_quota_used_ratio", help);
    for (labels, tallies) in &quotas {
        let ratios = tallies.all().filter_map(|tally| {
            Some(1.0 - tally.remaining(now_s)? as f64 / tally.limit_at(now_s).max(1) as f64)
        });
        if let Some(ratio) = ratios.reduce(f64::max) {
            page.sample(labels, ratio);
        }
    }

    let help = "Requests that have waited for an allowance of a quota.";
    page.counter("graticule_quota_waits_total", help, control.waits.load(Ordering::Relaxed) as f64);
    let help = "Whether the counts of quotas cannot be saved: 1 or 0.";
    page.gauge("graticule_quota_store_failing", help, control.is_store_failing().into());
    let help = "0 while this node spends equal shares of quotas because no leader answers, otherwise 1.";
    page.gauge("graticule_quota_leader_reached", help, (control.contact() != Contact::Lost).into());
}
