//! Counts requests by labels that tenants choose, with a limited number of them.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::{Life, TenantId};

/// What is counted for one label.
pub trait Counts: Default + PartialEq {
    fn add(&mut self, more: &Self);
}

/// The counts `C` of each label `L` since the start of the node. Labels are admitted in the order of their first requests,
/// but a tenant never has more than it leaves free. The others share one.
#[derive(Debug, Clone, Default)]
pub struct BoundedSeries<L, C> {
    pub(super) tenants: BTreeMap<TenantId, TenantCounts<L, C>>,
    pub(super) labels: usize,
    pub(super) rest: C,
}

#[derive(Debug, Clone)]
pub(super) struct TenantCounts<L, C> {
    life: Life,
    /// With the time of the last request.
    by_label: BTreeMap<L, (C, Moment)>,
}

impl<L: Ord, C: Counts> BoundedSeries<L, C> {
    /// Adds requests of a tenant. Without a label, they count for the shared one.
    pub fn add(&mut self, tenant: TenantId, life: Life, label: Option<L>, requests: &C, now: Moment) {
        if self.tenants.get(&tenant).is_some_and(|own| own.life != life) {
            self.forget(|id, _| *id == tenant);
        }
        let own = self.tenants.get(&tenant).map(|own| &own.by_label);
        let has_room = self.labels + own.map_or(0, BTreeMap::len) < LABELS_MAX;
        let is_admitted = |label: &L| has_room || own.is_some_and(|own| own.contains_key(label));
        let Some(label) = label.filter(is_admitted) else { return self.rest.add(requests) };
        let own = self.tenants.entry(tenant).or_insert(TenantCounts { life, by_label: BTreeMap::new() });
        let (sum, last_request) = own.by_label.entry(label).or_insert_with(|| {
            self.labels += 1;
            (C::default(), now)
        });
        sum.add(requests);
        *last_request = now;
    }

    /// Frees the labels that have been idle for a day.
    pub fn expire(&mut self, now: Moment) {
        for own in self.tenants.values_mut() {
            own.by_label.retain(|_, (_, last_request)| now.since(*last_request) < IDLE_MAX);
        }
        self.forget(|_, _| false);
    }

    /// Forgets the labels of tenants that are erased or replaced.
    pub fn forget(&mut self, is_gone: impl Fn(&TenantId, &Life) -> bool) {
        self.tenants.retain(|tenant, own| !own.by_label.is_empty() && !is_gone(tenant, &own.life));
        self.labels = self.tenants.values().map(|own| own.by_label.len()).sum();
    }

    pub(super) fn is_unused(&self) -> bool {
        self.tenants.is_empty() && self.rest == C::default()
    }

    /// Returns the tenant and the counts of each admitted label.
    pub(super) fn admitted(&self) -> impl Iterator<Item = (&str, &L, &C)> {
        self.tenants.iter().flat_map(|(tenant, own)| {
            own.by_label.iter().map(move |(label, (counts, _))| (tenant.as_str(), label, counts))
        })
    }
}

pub(super) const LABELS_MAX: usize = 1_000;
/// How long a label without requests is kept.
pub(super) const IDLE_MAX: Duration = Duration::from_hours(24);
