//! Metrics of budgets and their leases.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::TenantIndex;
use graticule_node_routing::budget::{Enforcement, Limiter};
use graticule_node_routing::decide::Snapshot;
use graticule_node_state::LeaseControl;
use graticule_node_telemetry_core::metrics::{Exposition, TenantSeries};

/// Adds the metric families if there are budgets. Only tenants with a label of their own get series.
pub(super) fn write(
    snapshot: &Snapshot,
    tenants: &TenantSeries,
    leases: &LeaseControl,
    now: Moment,
    page: &mut Exposition,
) {
    let all = snapshot.budgets.all();
    if all.is_empty() {
        return;
    }
    write_enforcement(all, now, page);
    let labelled = (0..)
        .zip(&snapshot.policy.tenants)
        .filter(|(_, tenant)| tenants.label(&tenant.id) == tenant.id.as_str());
    let limiters = labelled.flat_map(|(at, _)| snapshot.budgets.of(TenantIndex(at)));
    let limiters: Vec<_> = limiters.map(AsRef::as_ref).collect();
    write_requests(&limiters, tenants, page);
    write_tokens(&limiters, tenants, page);
    write_shares(&limiters, now, page);
    write_leases(leases, page);
}

fn write_enforcement(all: &[Arc<Limiter>], now: Moment, page: &mut Exposition) {
    let enforced = all.iter().filter(|limiter| !limiter.budget.shadow);
    let found: Vec<_> = enforced.map(|limiter| limiter.reading(now).enforcement).collect();
    let count = |how| found.iter().filter(|enforcement| **enforcement == how).count() as u64;
    let help = "Budgets that reject requests, by how this node enforces them.";
    page.gauges("graticule_budgets", help);
    page.samples("enforcement", Enforcement::ALL.map(|how| (how.into_str(), count(how))));
}

fn write_requests(limiters: &[&Limiter], tenants: &TenantSeries, page: &mut Exposition) {
    let help = "Requests that a budget has counted, by result.";
    page.counters("graticule_budget_requests_total", help);
    for Limiter { key, budget, meter, .. } in limiters {
        for (result, count) in [("admitted", meter.admitted()), ("exceeded", meter.exceeded())] {
            page.sample(
                &[("tenant", key.tenant()), ("budget", &budget.name), ("result", result)],
                tenants.shown_since_start(key.tenant(), count) as f64,
            );
        }
    }
}

fn write_tokens(limiters: &[&Limiter], tenants: &TenantSeries, page: &mut Exposition) {
    if !limiters.iter().any(|limiter| limiter.budget.is_for_models()) {
        return;
    }
    let help = "Tokens that admitted requests have used, and the estimates of those beyond the budget.";
    page.counters("graticule_budget_tokens_total", help);
    for Limiter { key, budget, meter, .. } in limiters {
        let Some(tokens) = &meter.tokens else { continue };
        for (result, count) in [("admitted", tokens.used()), ("exceeded", tokens.exceeded())] {
            page.sample(
                &[("tenant", key.tenant()), ("budget", &budget.name), ("result", result)],
                tenants.shown_since_start(key.tenant(), count) as f64,
            );
        }
    }
}

fn write_shares(limiters: &[&Limiter], now: Moment, page: &mut Exposition) {
    let help =
        "The part of a tenant's rate that this node may spend, from 0 to 1; below 1 only if it is strict.";
    page.gauges("graticule_budget_share", help);
    for limiter in limiters {
        if let Some(share) = limiter.reading(now).share {
            page.sample(&[("tenant", limiter.key.tenant()), ("budget", &limiter.budget.name)], share.into());
        }
    }
}

fn write_leases(leases: &LeaseControl, page: &mut Exposition) {
    let status = leases.status();
    if !status.needs_leader {
        return;
    }
    let help = "1 with the name of the leader, or 0 if none answers.";
    page.gauges("graticule_lease_steward", help);
    let leader = status.leader.as_ref().map_or("", |leader| leader.as_str());
    page.sample(&[("steward", leader)], status.leader.is_some().into());
    let help = "Whether clocks drift or two processes use this node's name: 1 or 0.";
    page.gauge("graticule_lease_assumption_violated", help, status.violation.is_some().into());
    for (name, help, counter) in [
        ("graticule_lease_asks_total", "Lease requests that were sent to other nodes.", &leases.asks),
        ("graticule_lease_bytes_total", "Size of lease requests and their answers.", &leases.bytes),
    ] {
        page.counter(name, help, counter.load(Ordering::Relaxed) as f64);
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_base::Reason;
    use graticule_node_base::outcome::{Outcome, Role};
    use graticule_node_consensus::lease::Violation;
    use graticule_node_link::testing::{policy, tenant};
    use graticule_node_routing::budget::Budgets;
    use graticule_node_routing::request_counters::RequestCounters;
    use graticule_node_state::LeaseStatus;
    use graticule_node_state::testing::snapshot;

    use super::*;

    /// Returns the metrics of the tenant `acme` with these budgets.
    fn text(budgets: &str, labels_max: usize, status: LeaseStatus) -> String {
        let document = tenant("acme", &["DE"], &[("eu", "127.0.0.1:1".parse().unwrap())]) + budgets;
        let mut snapshot = snapshot(policy(&[document]), ("node-1", "eu"), &[]);
        snapshot.budgets = Arc::new(Budgets::new(&snapshot.policy, 1));
        let mut tenants = TenantSeries::new(labels_max);
        let leases = LeaseControl::default();
        let mut page = Exposition::default();
        let counters = RequestCounters::new(&snapshot.policy, 1);
        let acme = Some(TenantIndex(0));
        counters.count(acme, 0, &Outcome::refused(Role::Edge, Reason::Draining));
        let totals = Role::ALL.map(|role| counters.totals(acme, role));
        tenants.collect([("acme".parse().unwrap(), totals)].into_iter(), Moment::default());
        leases.publish(status);
        write(&snapshot, &tenants, &leases, Moment::default(), &mut page);
        page.text()
    }

    #[test]
    fn node_without_budgets_has_no_metrics_of_them() {
        assert_eq!(text("", 10, LeaseStatus::default()), "");
    }

    #[test]
    fn shadow_budget_counts_requests_and_is_not_enforced() {
        let text = text(
            "[budgets.trial]\nin_flight_max = 1\nlocal = true\nshadow = true\n",
            10,
            LeaseStatus::default(),
        );
        assert!(text.contains("graticule_budgets{enforcement=\"local\"} 0\n"), "{text}");
        assert!(text.contains("{tenant=\"acme\",budget=\"trial\",result=\"exceeded\"} 0\n"), "{text}");
        assert!(!text.contains("graticule_budget_share{"), "a local budget has no share: {text}");
    }

    #[test]
    fn tenant_without_a_label_has_no_series_and_is_still_counted() {
        let text = text("[budgets.exports]\nin_flight_max = 4\nlocal = true\n", 0, LeaseStatus::default());
        assert!(
            text.contains("graticule_budgets{enforcement=\"local\"} 1\n") && !text.contains("tenant="),
            "{text}"
        );
    }

    #[test]
    fn leases_have_metrics_only_if_a_leader_is_needed() {
        let text = |status| text("[budgets.all]\nrate = '10/s'\n", 10, status);
        assert!(!text(LeaseStatus::default()).contains("graticule_lease"));
        let missing = LeaseStatus { needs_leader: true, leader: None, violation: None };
        let drifting =
            LeaseStatus { leader: "eu-1".parse().ok(), violation: Some(Violation::ClockDrift), ..missing };
        for (status, leader, value) in [(missing, "", 0), (drifting, "eu-1", 1)] {
            let text = text(status);
            assert!(
                text.contains(&format!("graticule_lease_steward{{steward=\"{leader}\"}} {value}\n")),
                "{text}"
            );
            assert!(text.contains(&format!("\ngraticule_lease_assumption_violated {value}\n")), "{text}");
        }
    }
}
