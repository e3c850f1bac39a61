//! Counters of events at backends, and of the clients, requests and streams that a node has cut off.

use graticule_node_link::node_state::NodeState;
use graticule_node_telemetry::metrics::{Exposition, Kind};

/// Adds the metric families.
pub(super) fn write(shared: &NodeState, page: &mut Exposition) {
    let help = "Events at backends of this region, by kind.";
    page.family("graticule_backend_events_total", Kind::Counter, help);
    page.samples("event", shared.counters.pool_events.counts());
    let help = "Client connections that were closed because of a flood of HTTP/2 frames, by limit.";
    page.family("graticule_client_floods_total", Kind::Counter, help);
    page.samples("limit", shared.counters.floods.counts());
    let help = "Client connections that were closed before their first request, by reason.";
    page.family("graticule_client_connections_rejected_total", Kind::Counter, help);
    page.samples("reason", shared.counters.rejections.counts());
    let help = "Stalled requests that were evicted to free their slots, by what they were waiting for.";
    page.family("graticule_requests_evicted_total", Kind::Counter, help);
    page.samples("stalled", shared.capacity.slots.evictions.counts());
    let help = "Streams of relayed bodies that were cancelled because their readers were the slowest of a full tunnel.";
    page.single(
        "graticule_tunnel_streams_cut_total",
        Kind::Counter,
        help,
        shared.counters.streams_cut.count() as f64,
    );
}
