//! Metrics of the store of responses.

use std::sync::atomic::Ordering;

use graticule_node_telemetry_core::metrics::{Exposition, Kind};

use crate::ResponseCache;

pub fn write(cache: &ResponseCache, page: &mut Exposition) {
    let store = cache.read().statistics();
    let pending = cache.pending_purges.load(Ordering::Relaxed) + cache.missed_purges.load(Ordering::Relaxed);
    let families = [
        ("graticule_cache_bytes", Kind::Gauge, "Memory that the cache uses.", store.bytes as f64),
        ("graticule_cache_bytes_max", Kind::Gauge, "Memory that the cache may use.", store.bytes_max as f64),
        ("graticule_cache_entries", Kind::Gauge, "Stored responses.", store.entries as f64),
        (
            "graticule_cache_evictions_total",
            Kind::Counter,
            "Responses that were removed to make room.",
            store.evictions as f64,
        ),
        (
            "graticule_cache_purges_total",
            Kind::Counter,
            "Purges that this node has applied.",
            store.purges as f64,
        ),
        (
            "graticule_cache_purges_pending",
            Kind::Gauge,
            "Purges that other nodes have yet to confirm.",
            pending as f64,
        ),
    ];
    for (name, kind, help, value) in families {
        page.family(name, kind, help);
        page.sample(&[], value);
    }
}
