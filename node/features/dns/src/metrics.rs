//! Metrics of the name server.

use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_dns_core::{Code, Standing};
use graticule_node_telemetry_core::metrics::Exposition;
use strum::VariantArray;

use crate::NameServer;

/// Adds the metric families, without samples if the node is no name server.
pub fn write(state: &NameServer, page: &mut Exposition) {
    let is_enabled = state.is_enabled.load(Ordering::Relaxed);
    let sample = |page: &mut Exposition, labels: &[(&'static str, &str)], count: &AtomicU64| {
        if is_enabled {
            page.sample(labels, count.load(Ordering::Relaxed) as f64);
        }
    };
    page.counters(
        "graticule_dns_responses_total",
        "DNS responses within the rate limit, by transport and code.",
    );
    for (transport, counts) in [("udp", &state.udp_responses), ("tcp", &state.tcp_responses)] {
        for (code, count) in Code::VARIANTS.iter().zip(counts) {
            sample(page, &[("transport", transport), ("code", code.into_str())], count);
        }
    }
    page.counters("graticule_dns_rate_limited_total", "DNS queries above the rate limit, by action.");
    sample(page, &[("action", "truncated")], &state.truncated);
    sample(page, &[("action", "dropped")], &state.dropped);
    page.counters("graticule_dns_ignored_total", "Messages to the name server that were no queries.");
    sample(page, &[], &state.ignored);
    page.counters(
        "graticule_dns_connections_evicted_total",
        "DNS connections that were closed to make room for new ones.",
    );
    sample(page, &[], &state.connections_evicted);
    page.gauges("graticule_dns_nodes", "Nodes with public addresses that this name server knows, by state.");
    if let Some(served) = state.authority.load().served.as_ref().filter(|_| is_enabled) {
        let count = |standing| served.edges().iter().filter(|edge| edge.standing == standing).count() as u64;
        page.samples("state", Standing::ALL.map(|standing| (standing.into_str(), count(standing))));
    }
}
