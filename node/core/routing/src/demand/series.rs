//! Which pools a node keeps a forecast for, and for how long.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_policy::policy::Life;

use super::local_pool::{LocalPool, PoolKey};
use super::seasonal::SeasonalModel;
use crate::decide::Snapshot;
use crate::pool::PoolId;

/// The series of one node. Clones share their models until they change.
#[derive(Debug, Clone, Default)]
pub struct SeriesTable(BTreeMap<PoolKey, Series>);

/// What is known about the past demand for one pool.
#[derive(Debug, Clone)]
pub struct Series {
    pub model: Arc<SeasonalModel>,
    /// The last day with demand, counted from 1970.
    pub used_day: u64,
}

impl Series {
    pub fn new(now_s: u64) -> Self {
        Self { model: Arc::default(), used_day: now_s / DAY_S }
    }
}

impl SeriesTable {
    pub const SERIES_MAX: usize = 1_000;

    pub fn all(&self) -> &BTreeMap<PoolKey, Series> {
        &self.0
    }

    pub fn has_room_for(&self, key: &PoolKey) -> bool {
        let first = PoolKey { id: PoolId { tenant: key.id.tenant.clone(), name: None }, life: Life::UNNAMED };
        let of_tenant = self.0.range(first..).take_while(|(other, _)| other.id.tenant == key.id.tenant);
        self.0.len() < Self::SERIES_MAX && (key.id.tenant.is_none() || of_tenant.count() < TENANT_SERIES_MAX)
    }

    /// Adds a series if there is room, and the pool has none.
    pub fn add(&mut self, key: PoolKey, series: Series) {
        if self.has_room_for(&key) {
            self.0.entry(key).or_insert(series);
        }
    }

    /// Removes the series of pools that are gone, idle, or no longer permitted here. Returns whether there were any.
    pub fn prune(&mut self, snapshot: &Snapshot, passed_s: u64) -> bool {
        let before = self.0.len();
        self.0.retain(|key, series| {
            (passed_s / DAY_S).saturating_sub(series.used_day) <= IDLE_DAYS_MAX
                && LocalPool::with_id(snapshot, &key.id).is_some_and(|pool| {
                    pool.key() == *key && pool.regions(&snapshot.policy.fleet).contains(snapshot.here.region)
                })
        });
        self.0.len() < before
    }

    /// Records the present demand for each pool.
    pub fn observe(&mut self, snapshot: &Snapshot, demand_for: impl Fn(&LocalPool<'_>) -> u32, now_s: u64) {
        for (key, series) in &mut self.0 {
            let Some(pool) = LocalPool::with_id(snapshot, &key.id) else { continue };
            let demand = demand_for(&pool);
            Arc::make_mut(&mut series.model).observe(demand, now_s);
            if demand > 0 {
                series.used_day = now_s / DAY_S;
            }
        }
    }
}

const TENANT_SERIES_MAX: usize = 32;
/// A weekly job may be skipped once.
const IDLE_DAYS_MAX: u64 = 15;
const DAY_S: u64 = 86_400;

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::Tenant;

    use super::*;
    use crate::decide::testing::{document, permission, policy, snapshot, tenant_id};

    fn key(tenant: &str, name: Option<usize>) -> PoolKey {
        let name = name.map(|number| format!("p{number}").parse().unwrap());
        PoolKey { id: PoolId { tenant: Some(tenant_id(tenant)), name }, life: Life::UNNAMED }
    }

    #[test]
    fn series_ends_with_its_tenant_its_permission_or_its_use() {
        let ends = |tenant: Tenant, days: u64| {
            let mut table = SeriesTable::default();
            table.add(key("shop", None), Series::new(0));
            table.prune(&snapshot(policy(2, vec![tenant]), 0), days * DAY_S)
        };
        let shop = || document("shop", &[&[0, 1]]);
        assert!(!ends(shop(), 15));
        assert!(ends(shop(), 16));
        assert!(ends(document("other", &[&[0]]), 0));
        let mut successor = shop();
        successor.life = "second".parse().unwrap();
        assert!(ends(successor, 0));
        let mut moved = shop();
        moved.residency.permission = permission(&[&[1]]);
        assert!(ends(moved, 0));
    }

    #[test]
    fn series_are_limited_for_each_tenant_and_for_all() {
        let mut table = SeriesTable::default();
        let series = Series::new(0);
        for number in 0..100 {
            table.add(key("shop", Some(number)), series.clone());
        }
        assert_eq!(table.all().len(), TENANT_SERIES_MAX);
        for number in 0..2_000 {
            table.add(key(&format!("t{number}"), None), series.clone());
        }
        assert_eq!(table.all().len(), SeriesTable::SERIES_MAX);
    }
}
