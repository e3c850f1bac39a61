//! Forecasts of the demand for pools, and estimates of where requests would fail over to. The control runtime computes them
//! only after the admin API or the metrics have asked for them.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use graticule_node_atomics::Moment;
use graticule_node_routing::demand::{Accuracy, FailoverShares, PoolKey, SeriesTable};
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The estimates, and what their readers have asked for. Workers never use it.
#[derive(Debug, Default)]
pub struct DemandOutlook {
    pub series: ArcSwap<SeriesTable>,
    new_pools: Mutex<BTreeSet<PoolKey>>,
    pub series_wanted: Notify,
    pub shares: ArcSwap<FailoverShares>,
    sampled_until_us: AtomicU64,
    pub samples_wanted: Notify,
}

impl DemandOutlook {
    /// Returns the expected demand for a pool with this present `demand`, and how good such forecasts have been.
    pub fn forecast(&self, key: &PoolKey, demand: u32, now_s: u64) -> (u32, Option<Accuracy>) {
        let table = self.series.load();
        let series = table.all().get(key);
        series
            .map_or((demand, None), |series| (series.model.expected(demand, now_s), series.model.accuracy()))
    }

    /// Like [`forecast`](Self::forecast), and begins a series for a pool that has demand.
    pub fn follow(&self, key: &PoolKey, demand: u32, now_s: u64) -> (u32, Option<Accuracy>) {
        let table = self.series.load();
        if demand > 0 && !table.all().contains_key(key) && table.has_room_for(key) {
            let mut new_pools = self.new_pools.lock();
            if new_pools.len() < SeriesTable::SERIES_MAX && new_pools.insert(key.clone()) {
                self.series_wanted.notify_one();
            }
        }
        self.forecast(key, demand, now_s)
    }

    pub fn take_new_pools(&self) -> BTreeSet<PoolKey> {
        std::mem::take(&mut self.new_pools.lock())
    }

    /// Keeps [`shares`](Self::shares) current for some minutes.
    pub fn want_samples(&self, now: Moment) {
        self.sampled_until_us.store((now + SAMPLING_TIME).as_micros(), Ordering::Relaxed);
        self.samples_wanted.notify_one();
    }

    pub fn is_sampling(&self, now: Moment) -> bool {
        now.as_micros() < self.sampled_until_us.load(Ordering::Relaxed)
    }
}

const SAMPLING_TIME: Duration = Duration::from_mins(5);
