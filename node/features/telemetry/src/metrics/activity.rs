//! Metrics of a node's activity besides requests: events, tunnels, and the control runtime.

use std::sync::atomic::Ordering;

use graticule_node_link::tunnel::{Detours, PathSummary};
use graticule_node_mesh::mesh::Limit;
use graticule_node_runtime::task::Polls;
use graticule_node_state::NodeState;
use graticule_node_telemetry_core::metrics::Exposition;

/// Writes counters of events at backends, and of the clients, requests and streams that a node has cut off.
pub(super) fn write_events(shared: &NodeState, page: &mut Exposition) {
    let help = "Events at backends of this region, by kind.";
    page.counters("graticule_backend_events_total", help);
    page.samples("event", shared.counters.pool_events.counts());
    let help = "Client connections that were closed because of a flood of HTTP/2 frames, by limit.";
    page.counters("graticule_client_floods_total", help);
    page.samples("limit", shared.counters.floods.counts());
    let help = "Client connections that were closed before their first request, by reason.";
    page.counters("graticule_client_connections_rejected_total", help);
    page.samples("reason", shared.counters.rejections.counts());
    let help = "TLS handshakes that clients have completed, by transport. HTTP/3 uses QUIC.";
    page.counters("graticule_client_handshakes_total", help);
    for (transport, count) in
        [("tcp", &shared.counters.tcp_handshakes), ("quic", &shared.counters.quic_handshakes)]
    {
        page.sample(&[("transport", transport)], count.load(Ordering::Relaxed) as f64);
    }
    let help = "TLS connections that crossed a tunnel to be decrypted in a receiving region, by the role of this node.";
    page.counters("graticule_passthrough_connections_total", help);
    for (role, count) in [
        ("forwarding", &shared.counters.connections_forwarded),
        ("receiving", &shared.counters.connections_received),
    ] {
        page.sample(&[("role", role)], count.load(Ordering::Relaxed) as f64);
    }
    let help = "Requests in flight and open connections that were ended because they were no longer permitted, by cause.";
    page.counters("graticule_requests_revoked_total", help);
    page.samples("cause", shared.revocations.counts());
    let help = "Requests that wait for a hold or a move of their tenant's primary, or for a suspect node.";
    let waiting = shared.counters.requests_held.load(Ordering::Relaxed);
    page.gauge("graticule_requests_held", help, waiting as f64);
    let help = "Stalled requests that were evicted to free their slots, by what they were waiting for.";
    page.counters("graticule_requests_evicted_total", help);
    page.samples("stalled", shared.capacity.slots.evictions.counts());
    let help = "Streams of relayed bodies that were cancelled because their readers were the slowest of a full tunnel.";
    page.counter("graticule_tunnel_streams_cut_total", help, shared.counters.streams_cut.count() as f64);
}

/// Writes what the workers send to each peer.
pub(super) fn write_tunnels(summaries: &[PathSummary], page: &mut Exposition) {
    let help =
        "Bytes in request tunnels that a peer has acknowledged, by what limited the tunnel at that time.";
    page.counters("graticule_tunnel_delivered_bytes_total", help);
    for summary in summaries {
        for (limit, bytes) in Limit::ALL.into_iter().zip(summary.counts.delivered_bytes) {
            page.sample(&[("peer", summary.node.as_str()), ("limit", limit.into_str())], bytes as f64);
        }
    }
    let help = "Bytes in request tunnels that were lost on the way to a peer.";
    page.counters("graticule_tunnel_lost_bytes_total", help);
    for summary in summaries {
        page.sample(&[("peer", summary.node.as_str())], summary.counts.lost_bytes as f64);
    }
    let help = "Sum of the congestion windows of the request tunnels to a peer.";
    page.gauges("graticule_tunnel_congestion_window_bytes", help);
    for summary in summaries {
        page.sample(&[("peer", summary.node.as_str())], summary.window_bytes as f64);
    }
    let help = "Largest UDP payload that all request tunnels to a peer send.";
    page.gauges("graticule_tunnel_packet_bytes", help);
    for summary in summaries {
        page.sample(&[("peer", summary.node.as_str())], summary.packet_bytes.into());
    }
}

/// Writes what this node has forwarded for the detours of others.
pub(super) fn write_detours(detours: &Detours, page: &mut Exposition) {
    let help = "Bytes of datagrams that this node has forwarded between two other nodes.";
    page.counter("graticule_detour_forwarded_bytes_total", help, detours.forwarded_bytes() as f64);
    let help = "Bytes between two other nodes that this node has dropped because of detours.mbit_max.";
    page.counter("graticule_detour_dropped_bytes_total", help, detours.dropped_bytes() as f64);
}

/// Writes the CPU time of the longest poll of each task.
pub(super) fn write_control_polls(polls: &Polls, page: &mut Exposition) {
    page.gauges("graticule_control_poll_seconds_max", "CPU time of the longest poll in the last minute on the control runtime, by task; it blocks all other tasks.",
    );
    for (task, longest) in polls.longest() {
        page.sample(&[("task", task)], longest.as_secs_f64());
    }
}
