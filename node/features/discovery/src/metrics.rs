//! Metrics of the sources of backends, and of the demand for pools with services.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use graticule_node_atomics::Moment;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::demand::{Accuracy, FailoverTarget, LocalPool};
use graticule_node_routing::pool::{SourceState, SourceStatus};
use graticule_node_runtime::world::Clock;
use graticule_node_state::NodeState;
use graticule_node_telemetry_core::metrics::Exposition;

/// The figures of a pool with a service.
struct PoolDemand<'s> {
    pool: LocalPool<'s>,
    demand: u32,
    expected: u32,
    accuracy: Option<Accuracy>,
}

pub fn write(node: &NodeState, snapshot: &Snapshot, clock: &dyn Clock, page: &mut Exposition) {
    let now = clock.now();
    let now_s = node.time.now_s(clock);
    let mut sources = BTreeMap::new();
    let mut pools = Vec::new();
    for pool in LocalPool::all(snapshot) {
        let own = pool.state.sources();
        sources.extend(own.iter().map(|status| (&status.host, &**status)));
        if pools.len() < DEMAND_SERIES_MAX && own.iter().any(|status| status.host.service().is_some()) {
            let (_, demand) = node.demand(&pool, now);
            let (expected, accuracy) = node.outlook.follow(&pool.key(), demand, now_s);
            pools.push(PoolDemand { pool, demand, expected, accuracy });
        }
    }
    write_demand(&pools, page);
    if snapshot.policy.fleet.regions.len() > 1 && pools.iter().any(|pool| pool.demand > 0) {
        node.outlook.want_samples(now);
    }
    write_failover(node, snapshot, &pools, page);
    write_sources(sources.into_values().collect(), now, page);
}

fn write_demand(pools: &[PoolDemand<'_>], page: &mut Exposition) {
    let help = "Peak of the requests in flight and waiting in the last 30 s, for pools with services.";
    page.gauges("graticule_pool_demand", help);
    for PoolDemand { pool, demand, .. } in pools {
        page.sample(&[("tenant", pool.owner()), ("pool", pool.name())], f64::from(*demand));
    }
    let help = "Demand to prepare for in the next 10 to 15 minutes; at least the present demand.";
    page.gauges("graticule_pool_expected_demand", help);
    for PoolDemand { pool, expected, .. } in pools {
        page.sample(&[("tenant", pool.owner()), ("pool", pool.name())], f64::from(*expected));
    }
    let help = "Past error of the forecast, and of expecting no change, as a share of the demand.";
    page.gauges("graticule_pool_forecast_error_ratio", help);
    for PoolDemand { pool, accuracy, .. } in pools {
        let Some(accuracy) = accuracy else { continue };
        for (method, error) in [("forecast", accuracy.error), ("baseline", accuracy.baseline_error)] {
            page.sample(&[("tenant", pool.owner()), ("pool", pool.name()), ("method", method)], error.into());
        }
    }
}

fn write_failover(node: &NodeState, snapshot: &Snapshot, pools: &[PoolDemand<'_>], page: &mut Exposition) {
    let help = "Demand that a pool of another region gets from this node if this region is lost.";
    page.gauges("graticule_pool_failover_demand", help);
    let shares = node.outlook.shares.load_full();
    let mut moves = BTreeMap::<FailoverTarget, f32>::new();
    for (target, part) in pools.iter().flat_map(|own| shares.divide(snapshot, &own.pool, own.demand)) {
        *moves.entry(target).or_default() += part;
    }
    let here = snapshot.policy.fleet.region(snapshot.here.region).map_or("", |region| region.name.as_str());
    for (FailoverTarget { region, pool }, part) in moves.into_iter().take(DEMAND_SERIES_MAX) {
        let labels = [
            ("tenant", pool.owner()),
            ("pool", pool.document_name()),
            ("from", here),
            ("to", region.as_str()),
        ];
        page.sample(&labels, part.into());
    }
}

fn write_sources(mut sources: Vec<&SourceStatus>, now: Moment, page: &mut Exposition) {
    let help = "DNS names and services that backends come from, by kind and state.";
    page.gauges("graticule_discovery_sources", help);
    let mut counts = BTreeMap::<_, [u32; SourceState::ALL.len()]>::new();
    for status in &sources {
        counts.entry(status.kind()).or_default()[status.state as usize] += 1;
    }
    for (kind, counts) in counts {
        for state in SourceState::ALL {
            page.sample(&[("kind", kind), ("state", state.into_str())], counts[state as usize].into());
        }
    }
    let help = "Time for which a source of backends has been pending or failing; the 100 oldest.";
    page.gauges("graticule_discovery_age_seconds", help);
    sources.sort_by_key(|status| Reverse(status.age(now)));
    for status in sources.iter().take(AGE_SERIES_MAX) {
        page.sample(
            &[("kind", status.kind()), ("source", &status.to_string())],
            status.age(now).as_secs_f64(),
        );
    }
}

const DEMAND_SERIES_MAX: usize = 10_000;
const AGE_SERIES_MAX: usize = 100;
