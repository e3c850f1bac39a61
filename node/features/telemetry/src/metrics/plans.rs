//! Metrics of plans.

use std::collections::BTreeMap;

use graticule_node_policy::policy::{PlanName, Policy};
use graticule_node_telemetry_core::metrics::{Exposition, TenantSeries};

/// Adds the metric families of plans. Only tenants with a label of their own get series.
pub(super) fn write(policy: &Policy, tenants: &TenantSeries, page: &mut Exposition) {
    let mut counts: BTreeMap<&PlanName, u32> = policy.plans.iter().map(|(plan, _)| (plan, 0)).collect();
    page.gauges("graticule_tenant_plan_info", "1; the label has the plan of the tenant.");
    for tenant in &policy.tenants {
        let Some(plan) = &tenant.plan else { continue };
        *counts.entry(plan).or_default() += 1;
        if tenants.label(&tenant.id) == tenant.id.as_str() {
            page.sample(&[("tenant", tenant.id.as_str()), ("plan", plan.as_str())], 1.0);
        }
    }
    page.gauges("graticule_plan_tenants", "Tenants that have a plan.");
    for (plan, count) in counts {
        page.sample(&[("plan", plan.as_str())], count.into());
    }
}
