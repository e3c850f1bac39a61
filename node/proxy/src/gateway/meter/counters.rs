//! One worker's counters by tenant, life, plan and consumer.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use graticule_node_policy::policy::{ConsumerName, Life, PlanName, Tenant, TenantId};
use graticule_node_usage_core::UsageKey;

/// Counters that exist only while they are in use: for requests in flight, and for those since the last but
/// one [`Counters::take`]. Finding an existing one allocates nothing and writes no shared memory.
#[derive(Debug, Default)]
pub(super) struct Counters<T: Copy>(BTreeMap<TenantId, Vec<TenantCounters<T>>>);

#[derive(Debug, Default)]
struct TenantCounters<T: Copy> {
    life: Life,
    plan: Option<PlanName>,
    unnamed: Rc<Cell<T>>,
    named: BTreeMap<ConsumerName, Rc<Cell<T>>>,
}

impl<T: Copy + Default + PartialEq> Counters<T> {
    /// Returns the counter of a tenant and consumer. It is kept for as long as the caller holds it.
    pub(super) fn of(&mut self, tenant: &Tenant, consumer: Option<&ConsumerName>) -> Rc<Cell<T>> {
        let mut lives = self.0.get_mut(&tenant.id).into_iter().flatten();
        if let Some(counters) =
            lives.find(|counters| counters.life == tenant.life && counters.plan == tenant.plan)
        {
            return counters.of(consumer);
        }
        let lives = self.0.entry(tenant.id.clone()).or_insert_with(|| Vec::with_capacity(1));
        let counters = TenantCounters {
            life: tenant.life.clone(),
            plan: tenant.plan.clone(),
            ..TenantCounters::default()
        };
        lives.push_mut(counters).of(consumer)
    }

    /// Returns all counts that are not zero, and resets them. Removes the counters that were not used.
    pub(super) fn take(&mut self) -> Vec<(UsageKey, T)> {
        let mut taken = Vec::new();
        self.0.retain(|tenant, lives| {
            lives.retain_mut(|counters| counters.take(tenant, &mut taken));
            !lives.is_empty()
        });
        taken
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Copy + Default + PartialEq> TenantCounters<T> {
    /// Moves the counts to `taken`, and returns whether any counter is still in use.
    fn take(&mut self, tenant: &TenantId, taken: &mut Vec<(UsageKey, T)>) -> bool {
        let mut is_in_use = |consumer: Option<&ConsumerName>, counter: &Rc<Cell<T>>| {
            let count = counter.take();
            let has_counted = count != T::default();
            if has_counted {
                let key = UsageKey {
                    tenant: tenant.clone(),
                    life: self.life.clone(),
                    plan: self.plan.clone(),
                    consumer: consumer.cloned(),
                    model: None,
                };
                taken.push((key, count));
            }
            has_counted || Rc::strong_count(counter) > 1
        };
        self.named.retain(|consumer, counter| is_in_use(Some(consumer), counter));
        is_in_use(None, &self.unnamed) || !self.named.is_empty()
    }

    fn of(&mut self, consumer: Option<&ConsumerName>) -> Rc<Cell<T>> {
        let Some(consumer) = consumer else { return Rc::clone(&self.unnamed) };
        match self.named.get(consumer) {
            Some(counter) => Rc::clone(counter),
            None => Rc::clone(self.named.entry(consumer.clone()).or_default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::policy_with_budgets;

    use super::*;

    fn tenant(life: &str) -> Tenant {
        Tenant { life: life.parse().unwrap(), ..Tenant::clone(&policy_with_budgets("").tenants[0]) }
    }

    #[test]
    fn request_that_outlasts_its_tenant_does_not_count_for_the_successor() {
        let mut counters = Counters::<u64>::default();
        let held = counters.of(&tenant("first"), None);
        counters.of(&tenant("2"), None).set(1);
        held.set(5);
        let taken: Vec<_> =
            counters.take().into_iter().map(|(key, count)| format!("{} {count}", key.life)).collect();
        assert_eq!(taken, ["first 5", "2 1"]);
    }

    #[test]
    fn counter_is_kept_while_it_is_held_or_counts() {
        let tenant = tenant("first");
        let consumer = "app".parse().unwrap();
        for consumer in [None, Some(&consumer)] {
            let mut counters = Counters::<u64>::default();
            let held = counters.of(&tenant, consumer);
            assert_eq!(counters.take(), []);
            held.set(2);
            drop(held);
            counters.of(&tenant, consumer).update(|count| count + 1);
            assert_eq!(
                counters.take(),
                [(
                    UsageKey {
                        tenant: tenant.id.clone(),
                        life: Life::UNNAMED,
                        plan: None,
                        consumer: consumer.cloned(),
                        model: None
                    },
                    3
                )]
            );
            assert!(!counters.is_empty());
            assert_eq!(counters.take(), []);
            assert!(counters.is_empty());
        }
    }
}
