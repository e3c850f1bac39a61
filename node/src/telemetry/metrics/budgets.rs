//! Metrics of budgets and their leases.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_core::Snapshot;
use graticule_node_core::budget::{Enforcement, Limiter};
use graticule_node_core::metrics::{Exposition, Kind, TenantSeries};
use graticule_node_core::policy::TenantIndex;

use crate::node_state::LeaseControl;

/// Adds the metric families if there are budgets. Only tenants with a label of their own get series.
pub(super) fn write(
    snapshot: &Snapshot,
    tenants: &TenantSeries,
    leases: &LeaseControl,
    page: &mut Exposition,
) {
    let all = snapshot.budgets.all();
    if all.is_empty() {
        return;
    }
    write_enforcement(all, page);
    let labelled = (0..)
        .zip(&snapshot.policy.tenants)
        .filter(|(_, tenant)| tenants.label(&tenant.id) == tenant.id.as_str());
    let limiters = labelled.flat_map(|(at, _)| snapshot.budgets.of(TenantIndex(at)));
    let limiters: Vec<_> = limiters.map(AsRef::as_ref).collect();
    write_requests(&limiters, page);
    write_shares(&limiters, page);
    write_leases(leases, page);
}

fn write_enforcement(all: &[Arc<Limiter>], page: &mut Exposition) {
    let enforced = all.iter().filter(|limiter| !limiter.budget.shadow);
    let count =
        |how| enforced.clone().filter(|limiter| limiter.meter.reading().enforcement == how).count() as u64;
    let help = "Budgets that reject requests, by how this node enforces them.";
    page.family("graticule_budgets", Kind::Gauge, help);
    page.samples("enforcement", Enforcement::ALL.map(|how| (how.label(), count(how))));
}

fn write_requests(limiters: &[&Limiter], page: &mut Exposition) {
    let help = "Requests that a budget has counted, by result.";
    page.family("graticule_budget_requests_total", Kind::Counter, help);
    for Limiter { key, budget, meter, .. } in limiters {
        for (result, count) in [("admitted", meter.admitted()), ("exceeded", meter.exceeded())] {
            page.sample(
                &[("tenant", key.tenant()), ("budget", &budget.name), ("result", result)],
                count as f64,
            );
        }
    }
}

fn write_shares(limiters: &[&Limiter], page: &mut Exposition) {
    let help = "This node's part of a fleet-wide budget, from 0 to 1.";
    page.family("graticule_budget_share", Kind::Gauge, help);
    for Limiter { key, budget, meter, .. } in limiters {
        let reading = meter.reading();
        if reading.enforcement != Enforcement::Local {
            page.sample(&[("tenant", key.tenant()), ("budget", &budget.name)], reading.share.into());
        }
    }
}

fn write_leases(leases: &LeaseControl, page: &mut Exposition) {
    let status = leases.status();
    if !status.needs_steward {
        return;
    }
    let help = "1 with the name of the steward, or 0 if none answers.";
    page.family("graticule_lease_steward", Kind::Gauge, help);
    let steward = status.steward.as_ref().map_or("", |steward| steward.as_str());
    page.sample(&[("steward", steward)], status.steward.is_some().into());
    let help = "Whether clocks drift or two processes use this node's name: 1 or 0.";
    page.single("graticule_lease_assumption_violated", Kind::Gauge, help, status.violation.is_some().into());
    for (name, help, counter) in [
        ("graticule_lease_asks_total", "Asks for leases that were sent to other nodes.", &leases.asks),
        ("graticule_lease_bytes_total", "Size of the answered asks and their answers.", &leases.bytes),
    ] {
        page.single(name, Kind::Counter, help, counter.load(Ordering::Relaxed) as f64);
    }
}
