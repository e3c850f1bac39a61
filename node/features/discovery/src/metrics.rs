//! Metrics of the sources of backends, and of the demand for pools with services.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use graticule_node_policy::policy::{PoolName, TenantIndex};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::pool::{PoolId, SourceState, SourceStatus};
use graticule_node_shared::Moment;
use graticule_node_state::NodeState;
use graticule_node_telemetry::metrics::{Exposition, Kind};

pub fn write(node: &NodeState, snapshot: &Snapshot, now: Moment, page: &mut Exposition) {
    let shared = snapshot.pools.shared(&snapshot.policy.fleet, snapshot.here.region);
    let shared = shared.map(|(name, settings, pool)| (PoolId::SHARED, Some(name), pool, Some(settings)));
    let own = (0..).map(TenantIndex).zip(&snapshot.policy.tenants).flat_map(|(at, tenant)| {
        tenant.pool_indexes().filter_map(move |index| {
            Some((
                tenant.id.as_str(),
                tenant.pool_name(index),
                &**snapshot.pools.of(at)?.own_pool(index)?,
                None,
            ))
        })
    });
    let help = "Peak of the requests in flight and waiting in the last 30 s, for pools with services.";
    page.family("graticule_pool_demand", Kind::Gauge, help);
    let mut sources = BTreeMap::new();
    let mut series = 0;
    for (owner, name, pool, shared_settings) in shared.chain(own) {
        sources.extend(pool.sources().iter().map(|status| (&status.host, &**status)));
        if series < DEMAND_SERIES_MAX && pool.sources().iter().any(|status| status.host.service().is_some()) {
            series += 1;
            let (_, demand) = node.demand(pool, name.zip(shared_settings), now);
            page.sample(
                &[("tenant", owner), ("pool", name.map_or("default", PoolName::as_str))],
                demand.into(),
            );
        }
    }
    write_sources(sources.into_values().collect(), now, page);
}

fn write_sources(mut sources: Vec<&SourceStatus>, now: Moment, page: &mut Exposition) {
    let help = "DNS names and services that backends come from, by kind and state.";
    page.family("graticule_discovery_sources", Kind::Gauge, help);
    let mut counts = BTreeMap::<_, [u32; SourceState::ALL.len()]>::new();
    for status in &sources {
        counts.entry(status.kind()).or_default()[status.state as usize] += 1;
    }
    for (kind, counts) in counts {
        for state in SourceState::ALL {
            page.sample(&[("kind", kind), ("state", state.label())], counts[state as usize].into());
        }
    }
    let help = "Time for which a source of backends has been pending or failing; the 100 oldest.";
    page.family("graticule_discovery_age_seconds", Kind::Gauge, help);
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
