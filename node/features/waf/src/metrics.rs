//! The metrics of the web application firewall.

use graticule_node_policy::policy::Policy;
use graticule_node_telemetry::metrics::{Exposition, Kind, TenantSeries};
use graticule_node_waf_core::Health;

use crate::Firewall;

pub fn write(firewall: &Firewall, policy: &Policy, page: &mut Exposition) {
    let tally = firewall.tally(policy);
    let tenants = || {
        let own = tally.tenants.iter().map(|(tenant, counts)| (tenant.as_str(), counts));
        own.chain([(TenantSeries::OTHER, &tally.others)])
    };
    page.family("graticule_waf_requests_total", Kind::Counter, "Requests by the result of the firewall.");
    for (tenant, counts) in tenants() {
        for (result, count) in &counts.results {
            page.sample(&[("tenant", tenant), ("result", result)], *count as f64);
        }
    }
    page.family("graticule_waf_rule_matches_total", Kind::Counter, "Requests that a rule has matched.");
    for (tenant, counts) in tenants() {
        for (rule, count) in &counts.rules {
            page.sample(&[("tenant", tenant), ("rule", &rule.to_string())], *count as f64);
        }
    }
    page.family("graticule_waf_engine_seconds_total", Kind::Counter, "Time that inspections have taken.");
    for (tenant, counts) in tenants().filter(|(_, counts)| !counts.engine_time.is_zero()) {
        page.sample(&[("tenant", tenant)], counts.engine_time.as_secs_f64());
    }
    page.family("graticule_waf_engine_up", Kind::Gauge, "Whether an engine has passed its last probe.");
    for engine in firewall.engines() {
        page.sample(&[("engine", &engine.address.to_string())], (engine.health == Health::Up).into());
    }
    page.single(
        "graticule_waf_waiting",
        Kind::Gauge,
        "Requests that wait for an engine.",
        firewall.waiting() as f64,
    );
    let help = "Tenants with a firewall for which this node has no usable engine.";
    page.single(
        "graticule_waf_tenants_without_engine",
        Kind::Gauge,
        help,
        firewall.affected.load().all.len() as f64,
    );
}
