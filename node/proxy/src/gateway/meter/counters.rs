//! One worker's counters by tenant and consumer.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;

use graticule_node_policy::policy::{ConsumerName, TenantId};
use graticule_node_telemetry::usage::UsageKey;

/// Counters that exist only while they are in use: for requests in flight, and for those since the last but
/// one [`Counters::take`]. Finding an existing one allocates nothing and writes no shared memory.
#[derive(Debug, Default)]
pub(super) struct Counters<T: Copy>(BTreeMap<TenantId, TenantCounters<T>>);

#[derive(Debug, Default)]
struct TenantCounters<T: Copy> {
    unnamed: Rc<Cell<T>>,
    named: BTreeMap<ConsumerName, Rc<Cell<T>>>,
}

impl<T: Copy + Default + PartialEq> Counters<T> {
    /// Returns the counter of a tenant and consumer. It is kept for as long as the caller holds it.
    pub(super) fn of(&mut self, tenant: &TenantId, consumer: Option<&ConsumerName>) -> Rc<Cell<T>> {
        match self.0.get_mut(tenant) {
            Some(counters) => counters.of(consumer),
            None => self.0.entry(tenant.clone()).or_default().of(consumer),
        }
    }

    /// Returns all counts that are not zero, and resets them. Removes the counters that were not used.
    pub(super) fn take(&mut self) -> Vec<(UsageKey, T)> {
        let mut taken = Vec::new();
        self.0.retain(|tenant, counters| {
            let mut is_in_use = |consumer: Option<&ConsumerName>, counter: &Rc<Cell<T>>| {
                let count = counter.take();
                let has_counted = count != T::default();
                if has_counted {
                    taken.push((
                        UsageKey { tenant: tenant.clone(), consumer: consumer.cloned(), model: None },
                        count,
                    ));
                }
                has_counted || Rc::strong_count(counter) > 1
            };
            counters.named.retain(|consumer, counter| is_in_use(Some(consumer), counter));
            is_in_use(None, &counters.unnamed) || !counters.named.is_empty()
        });
        taken
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl<T: Copy + Default> TenantCounters<T> {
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
    use super::*;

    #[test]
    fn counter_is_kept_while_it_is_held_or_counts() {
        let tenant = "acme".parse().unwrap();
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
                [(UsageKey { tenant: tenant.clone(), consumer: consumer.cloned(), model: None }, 3)]
            );
            assert!(!counters.is_empty());
            assert_eq!(counters.take(), []);
            assert!(counters.is_empty());
        }
    }
}
