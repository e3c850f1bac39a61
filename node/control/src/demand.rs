//! Observes the demand for pools, for the admin API and metrics. One task keeps a time series for each pool, from which
//! demand is forecast. The other samples requests in flight, to estimate where they would fail over to.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use graticule_node_atomics::Moment;
use graticule_node_data::{DataDirectory, ErasureOrder, StateFile, StoreKind};
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::demand::{
    FailoverShares, LocalPool, PoolKey, SeasonalModel, Series, SeriesTable,
};
use graticule_node_runtime::task::{Background, Task};
use graticule_node_runtime::world::Clock;
use graticule_node_state::NodeState;
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::service::supervise;

/// The state of the two tasks that fill `DemandOutlook`. They sleep until somebody reads their estimates.
#[derive(Debug)]
pub struct DemandKeeper {
    pub shared: Arc<NodeState>,
    pub clock: Arc<dyn Clock>,
    pub background: Arc<Background>,
    pub data: DataDirectory,
}

/// When the series are next due. At first, everything is.
#[derive(Debug, Clone, Copy, Default)]
struct Schedule {
    observe_at: Moment,
    save_at: Moment,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Saved {
    format: u32,
    pools: Vec<SavedPool>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedPool {
    tenant: Option<TenantId>,
    life: Option<String>,
    pool: String,
    used_day: u64,
    /// In base64.
    model: String,
}

impl DemandKeeper {
    pub fn start(self) -> [Task; 2] {
        let keeper = Arc::new(self);
        [
            supervise("demand series", Arc::clone(&keeper), keep_series),
            supervise("failover shares", keeper, sample_requests),
        ]
    }

    fn restore(&self, saved: &Saved) {
        let snapshot = self.shared.snapshot();
        let mut table = SeriesTable::default();
        for (key, series) in saved.pools.iter().filter_map(|pool| pool.decode(&snapshot)) {
            table.add(key, series);
        }
        self.shared.outlook.series.store(Arc::new(table));
    }

    /// Brings the series in line with the documents, and does what is due.
    fn update(&self, file: &StateFile, mut schedule: Schedule) -> Schedule {
        let Self { shared, clock, .. } = self;
        let now = clock.now();
        let now_s = shared.time.now_s(&**clock);
        let mut table = SeriesTable::clone(&shared.outlook.series.load());
        for key in shared.outlook.take_new_pools() {
            table.add(key, Series::new(now_s));
        }
        let snapshot = shared.snapshot();
        let has_removed = table.prune(&snapshot, shared.time.passed_s());
        // A node that is out of service would learn a lull.
        if now >= schedule.observe_at && shared.is_ready() {
            table.observe(&snapshot, |pool| shared.demand(pool, now).1, now_s);
            schedule.observe_at = now + OBSERVATION_INTERVAL;
        }
        if has_removed || now >= schedule.save_at {
            file.set(encode(&table));
            schedule.save_at = now + SAVE_PAUSE_PER_SERIES * table.all().len() as u32;
        }
        shared.outlook.series.store(Arc::new(table));
        schedule
    }
}

async fn keep_series(keeper: &Arc<DemandKeeper>) {
    let outlook = &keeper.shared.outlook;
    let file = keeper.data.state_file(StoreKind::Demand);
    let mut erasures = file.store().erasure_orders();
    let saved: Saved = file.load_json(FILE_BYTES_MAX).await;
    if saved.pools.is_empty() {
        loop {
            tokio::select! {
                biased;
                order = erasures.next() => order.finish(io::Result::Ok(())),
                () = outlook.series_wanted.notified() => break,
            }
        }
    }
    let own = Arc::clone(keeper);
    let _ = keeper.background.run(move || own.restore(&saved)).await;
    let mut schedule = Schedule::default();
    let mut erasure: Option<ErasureOrder> = None;
    loop {
        let (own, own_file) = (Arc::clone(keeper), file.clone());
        let updated = keeper.background.run(move || own.update(&own_file, schedule)).await;
        if let Some(order) = erasure {
            let result = match updated {
                Ok(_) => file.store().flush().await,
                Err(_) => Err(io::Error::other("updating the series has panicked")),
            };
            order.finish(result);
        }
        schedule = updated.unwrap_or_default();
        erasure = timeout(UPDATE_INTERVAL, erasures.next()).await.ok();
    }
}

async fn sample_requests(keeper: &Arc<DemandKeeper>) {
    let outlook = &keeper.shared.outlook;
    loop {
        outlook.samples_wanted.notified().await;
        while outlook.is_sampling(keeper.clock.now()) {
            let rounds = keeper.shared.revocations.sample_failover().await;
            let shared = Arc::clone(&keeper.shared);
            let adding = keeper.background.run(move || {
                let mut next = FailoverShares::clone(&shared.outlook.shares.load());
                next.add_round(rounds.into_iter().flatten());
                shared.outlook.shares.store(Arc::new(next));
            });
            let _ = adding.await;
            sleep(SAMPLE_INTERVAL).await;
        }
        outlook.shares.store(Arc::default());
    }
}

impl SavedPool {
    /// Returns `None` if the pool is gone, or is that of another life.
    fn decode(&self, snapshot: &Snapshot) -> Option<(PoolKey, Series)> {
        let tenant = match &self.tenant {
            Some(id) => Some(snapshot.policy.tenant_by_id(id)?),
            None => None,
        };
        let key = LocalPool::named(snapshot, tenant, &self.pool)?.key();
        let Some(model) = STANDARD.decode(&self.model).ok().and_then(|bytes| SeasonalModel::decode(&bytes))
        else {
            tracing::warn!(pool = %key.id, "discarded a damaged series of demand");
            return None;
        };
        let is_same = key.id.tenant == self.tenant && key.life.name() == self.life.as_deref();
        is_same.then(|| (key, Series { model: Arc::new(model), used_day: self.used_day }))
    }
}

/// Returns the text of the file.
fn encode(table: &SeriesTable) -> String {
    let pools = table.all().iter().map(|(key, series)| SavedPool {
        tenant: key.id.tenant.clone(),
        life: key.life.name().map(str::to_owned),
        pool: key.id.document_name().to_owned(),
        used_day: series.used_day,
        model: STANDARD.encode(SeasonalModel::clone(&series.model).encode()),
    });
    let saved = Saved { format: FORMAT, pools: pools.collect() };
    if saved.pools.is_empty() { String::new() } else { serde_json::to_string(&saved).unwrap_or_default() }
}

const FORMAT: u32 = 1;
const FILE_BYTES_MAX: usize = 16 << 20;
/// How soon a series is deleted that the documents no longer permit.
const UPDATE_INTERVAL: Duration = Duration::from_secs(2);
/// A peak of the demand lasts for 30 s, so none is missed.
const OBSERVATION_INTERVAL: Duration = Duration::from_secs(20);
/// Limits writing to about 3 kB a second. An unchanged file is not written.
const SAVE_PAUSE_PER_SERIES: Duration = Duration::from_secs(4);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
