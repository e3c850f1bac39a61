//! Divides the periods of usage at the times when tenants get other plans.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_policy::policy::{Life, PlanName, Policy, TenantId};

use super::{Period, UnsavedUsage, UsageKey};

/// The changes of plans that a node has seen in the last day, which is the longest period.
#[derive(Debug, Default)]
pub struct PlanChanges {
    policy: Option<Arc<Policy>>,
    /// The oldest first.
    by_tenant: BTreeMap<TenantId, Vec<PlanChange>>,
    /// When usage was last divided, in seconds since the Unix epoch.
    divided_s: u64,
}

#[derive(Debug)]
struct PlanChange {
    life: Life,
    at_s: u64,
    before: Option<PlanName>,
}

/// The time at which the open records of a tenant end, because it has got another plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Division {
    pub tenant: TenantId,
    pub life: Life,
    pub at_s: u64,
}

impl PlanChanges {
    /// Notes the plans of the current policy, and returns the tenants that had other ones at the last call.
    pub fn follow(&mut self, policy: &Arc<Policy>, now_s: u64) -> Vec<Division> {
        let previous = self.policy.replace(Arc::clone(policy));
        let Some(previous) = previous.filter(|previous| !Arc::ptr_eq(previous, policy)) else {
            return Vec::new();
        };
        self.by_tenant.retain(|_, changes| changes.iter().any(|change| change.at_s + KEPT_S > now_s));
        let mut divisions = Vec::new();
        // The tenants of both policies are ordered by id.
        let mut earlier = previous.tenants.iter().peekable();
        for tenant in &policy.tenants {
            while earlier.next_if(|old| old.id < tenant.id).is_some() {}
            let Some(old) = earlier.next_if(|old| old.id == tenant.id) else { continue };
            if old.plan != tenant.plan && old.life == tenant.life {
                let changes = self.by_tenant.entry(tenant.id.clone()).or_default();
                if changes.len() == TENANT_CHANGES_MAX {
                    changes.remove(0);
                }
                changes.push(PlanChange { life: tenant.life.clone(), at_s: now_s, before: old.plan.clone() });
                divisions.push(Division {
                    tenant: tenant.id.clone(),
                    life: tenant.life.clone(),
                    at_s: now_s,
                });
            }
        }
        divisions
    }

    /// Narrows each period to the time in which its plan was in force. The usage must not be newer than the policy
    /// that was [followed](Self::follow) last.
    pub fn divide(&mut self, usage: UnsavedUsage, now_s: u64) -> UnsavedUsage {
        let mut divided = UnsavedUsage::default();
        for ((period, mut key), amounts) in usage.0 {
            let period = self.assign(period, &mut key);
            *divided.0.entry((period, key)).or_default() += amounts;
        }
        self.divided_s = now_s;
        divided
    }

    /// Returns the part of `period` that has the plan of `key`. A stream that outlasts its plan gets the present one.
    fn assign(&self, period: Period, key: &mut UsageKey) -> Period {
        let policy = self.policy.as_deref();
        let tenant = policy.and_then(|policy| policy.tenant(policy.tenant_in_life(&key.tenant, &key.life)?));
        let changes = self.by_tenant.get(&key.tenant).into_iter().flatten();
        let changes: Vec<_> = changes.filter(|change| change.life == key.life).collect();
        let last_s = changes.last().map(|change| change.at_s);
        let is_recent = last_s.is_some_and(|last_s| last_s + HANDOVER_S >= self.divided_s);
        if !is_recent && let Some(tenant) = tenant {
            key.plan.clone_from(&tenant.plan);
        }
        let is_present = tenant.is_some_and(|tenant| tenant.plan == key.plan);
        match changes.iter().rposition(|change| change.before == key.plan) {
            Some(at) if is_recent && !is_present => {
                let began_s = at.checked_sub(1).map_or(0, |earlier| changes[earlier].at_s);
                period.starting_at(began_s).ending_at(changes[at].at_s)
            }
            _ => period.starting_at(last_s.unwrap_or_default()),
        }
    }
}

/// How long after a change workers may still hand over requests that were admitted before it.
const HANDOVER_S: u64 = 2;
const KEPT_S: u64 = 86_400;
const TENANT_CHANGES_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::policy_with_budgets;
    use graticule_node_policy::policy::Tenant;

    use super::*;
    use crate::Amounts;

    const PERIOD: Period = Period { start_s: 1_000, end_s: 2_000 };

    fn policy(plan: &str) -> Arc<Policy> {
        let mut policy = policy_with_budgets("");
        let mut tenant = Tenant::clone(&policy.tenants[0]);
        tenant.plan = plan.parse().ok();
        policy.tenants[0] = Arc::new(tenant);
        Arc::new(policy)
    }

    /// Returns the start, end and plan under which usage of these plans is saved.
    fn saved(changes: &mut PlanChanges, policy: &Arc<Policy>, now_s: u64, plans: &[&str]) -> Vec<String> {
        let mut usage = UnsavedUsage::default();
        for plan in plans {
            let tenant = policy.tenants[0].id.clone();
            let key = UsageKey {
                tenant,
                life: Life::UNNAMED,
                plan: plan.parse().ok(),
                consumer: None,
                model: None,
            };
            assert!(usage.add(PERIOD, key, Amounts::default()));
        }
        changes.follow(policy, now_s);
        let divided = changes.divide(usage, now_s);
        let shown = |(period, key, _): (Period, &UsageKey, _)| {
            format!("{}..{} {}", period.start_s, period.end_s, key.plan.as_ref().unwrap())
        };
        divided.entries().map(shown).collect()
    }

    #[test]
    fn each_plan_gets_its_part_of_the_period() {
        let [free, pro] = ["free", "pro"].map(policy);
        let changes = &mut PlanChanges::default();
        assert_eq!(saved(changes, &free, 1_100, &["free"]), ["1000..2000 free"]);
        assert_eq!(saved(changes, &pro, 1_200, &["free", "pro"]), ["1000..1200 free", "1200..2000 pro"]);
        assert_eq!(saved(changes, &pro, 1_201, &["free"]), ["1000..1200 free"]);
        assert_eq!(saved(changes, &free, 1_300, &["free", "pro"]), ["1200..1300 pro", "1300..2000 free"]);
    }

    #[test]
    fn stream_that_outlasts_its_plan_counts_under_the_next() {
        let [free, pro] = ["free", "pro"].map(policy);
        let changes = &mut PlanChanges::default();
        saved(changes, &free, 1_100, &[]);
        saved(changes, &pro, 1_200, &[]);
        saved(changes, &pro, 1_203, &[]);
        assert_eq!(saved(changes, &pro, 1_204, &["free", "pro"]), ["1200..2000 pro"]);
    }

    #[test]
    fn only_another_plan_divides() {
        let changes = &mut PlanChanges::default();
        let divisions = ["free", "free", "pro"].map(|plan| changes.follow(&policy(plan), 1_200).len());
        assert_eq!(divisions, [0, 0, 1]);
    }
}
