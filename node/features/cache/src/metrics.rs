//! Metrics of the store of responses.

use std::sync::atomic::Ordering;

use graticule_node_telemetry_core::metrics::Exposition;

use crate::ResponseCache;

pub fn write(cache: &ResponseCache, page: &mut Exposition) {
    let store = cache.read().statistics();
    let pending = cache.pending_purges.load(Ordering::Relaxed) + cache.missed_purges.load(Ordering::Relaxed);
    page.gauge("graticule_cache_bytes", "Memory that the cache uses.", store.bytes as f64);
    page.gauge("graticule_cache_bytes_max", "Memory that the cache may use.", store.bytes_max as f64);
    page.gauge("graticule_cache_entries", "Stored responses.", store.entries as f64);
    page.counter(
        "graticule_cache_evictions_total",
        "Responses that were removed to make room.",
        store.evictions as f64,
    );
    page.counter("graticule_cache_purges_total", "Purges that this node has applied.", store.purges as f64);
    page.gauge(
        "graticule_cache_purges_pending",
        "Purges that other nodes have yet to confirm.",
        pending as f64,
    );
}
