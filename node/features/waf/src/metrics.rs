//! The metrics of the web application firewall.

use std::collections::BTreeSet;

use graticule_node_base::waf_outcome::WafResult;
use graticule_node_policy::policy::Policy;
use graticule_node_telemetry_core::metrics::{Exposition, TenantSeries};
use graticule_node_waf_core::Health;
use strum::VariantArray;

use crate::Firewall;

/// Adds the metric families. Results are written before their first request, so that `increase()` shows it.
pub fn write(firewall: &Firewall, policy: &Policy, series: &TenantSeries, page: &mut Exposition) {
    let mut tally = firewall.tally(policy);
    let (labels_max, _) = series.label_capacity();
    let protected =
        policy.tenants.iter().filter(|tenant| tenant.gate.as_ref().is_some_and(|gate| gate.has_waf()));
    for tenant in protected.take(labels_max) {
        tally.tenants.entry(tenant.id.clone()).or_default();
    }
    let results: BTreeSet<_> = WafResult::VARIANTS.iter().map(WafResult::into_str).collect();
    let tenants = || {
        let own = tally.tenants.iter().map(|(tenant, counts)| (tenant.as_str(), counts));
        own.chain([(TenantSeries::OTHER, &tally.others)])
    };
    page.counters("graticule_waf_requests_total", "Requests by the result of the firewall.");
    let is_used = !tally.tenants.is_empty() || !tally.others.results.is_empty();
    for (tenant, counts) in is_used.then(tenants).into_iter().flatten() {
        for result in &results {
            let count = series.shown_since_start(tenant, counts.results.get(result).copied().unwrap_or(0));
            page.sample(&[("tenant", tenant), ("result", result)], count as f64);
        }
    }
    page.counters("graticule_waf_rule_matches_total", "Requests that a rule has matched.");
    for (tenant, counts) in tenants() {
        for (rule, count) in &counts.rules {
            page.sample(&[("tenant", tenant), ("rule", &rule.to_string())], *count as f64);
        }
    }
    page.counters("graticule_waf_engine_seconds_total", "Time that inspections have taken.");
    for (tenant, counts) in is_used.then(tenants).into_iter().flatten() {
        let micros = series.shown_since_start(tenant, counts.engine_time.as_micros() as u64);
        page.sample(&[("tenant", tenant)], micros as f64 / 1e6);
    }
    page.gauges("graticule_waf_engine_up", "Whether an engine has passed its last probe.");
    for engine in firewall.engines() {
        page.sample(&[("engine", &engine.address.to_string())], (engine.health == Health::Up).into());
    }
    page.gauge("graticule_waf_waiting", "Requests that wait for an engine.", firewall.waiting() as f64);
    let help = "Tenants with a firewall for which this node has no usable engine.";
    page.gauge("graticule_waf_tenants_without_engine", help, firewall.affected.load().all.len() as f64);
}
