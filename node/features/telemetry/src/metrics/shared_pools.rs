//! Metrics of the limits and queues of shared pools.

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::fair::{Capacity, SharingStatus};
use graticule_node_state::fair_queue::FairQueues;
use graticule_node_telemetry_core::metrics::{Exposition, Kind};

/// Adds the metrics of the shared pools of this region.
pub(super) fn write(snapshot: &Snapshot, queues: &FairQueues, now: Moment, page: &mut Exposition) {
    let pools = snapshot.pools.shared(&snapshot.policy.fleet, snapshot.here.region);
    let pools: Vec<_> =
        pools.map(|(name, pool, _)| (name.as_str(), queues.status(name, Capacity::of(pool), now))).collect();
    for (name, kind, help, value) in FAMILIES {
        page.family(name, kind, help);
        for (pool, status) in &pools {
            page.sample(&[("pool", pool)], value(status) as f64);
        }
    }
    let help = "1 for each tenant whose requests had to wait in the last ten seconds; at most ten of a pool.";
    page.gauges("graticule_shared_pool_held_back", help);
    for (pool, status) in &pools {
        for held in &status.held_back {
            page.sample(&[("pool", pool), ("tenant", held.tenant.as_str())], 1.0);
        }
    }
}

/// The name of a metric, its kind, its help text, and the function that reads it.
type Row = (&'static str, Kind, &'static str, fn(&SharingStatus<TenantId>) -> u64);

const FAMILIES: [Row; 5] = [
    ("graticule_shared_pool_limit", Kind::Gauge, "Concurrency limit of a shared pool.", |status| {
        status.limit.into()
    }),
    ("graticule_shared_pool_in_flight", Kind::Gauge, "Requests that count towards the limit.", |status| {
        status.in_flight.into()
    }),
    ("graticule_shared_pool_waiting", Kind::Gauge, "Requests in the queues of tenants.", |status| {
        status.waiting.into()
    }),
    ("graticule_shared_pool_delayed_total", Kind::Counter, "Requests that had to wait.", |status| {
        status.delayed
    }),
    ("graticule_shared_pool_overflows_total", Kind::Counter, "Requests that got no place.", |status| {
        status.overflowed
    }),
];
