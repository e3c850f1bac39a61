//! Metrics of what the workers send to each peer.

use graticule_node_link::tunnel::PathSummary;
use graticule_node_mesh::mesh::Limit;
use graticule_node_telemetry::metrics::{Exposition, Kind};

/// Adds the metric families.
pub(super) fn write(summaries: &[PathSummary], page: &mut Exposition) {
    let help =
        "Bytes in request tunnels that a peer has acknowledged, by what limited the tunnel at that time.";
    page.family("graticule_tunnel_delivered_bytes_total", Kind::Counter, help);
    for summary in summaries {
        for (limit, bytes) in Limit::ALL.into_iter().zip(summary.counts.delivered_bytes) {
            page.sample(&[("peer", summary.node.as_str()), ("limit", limit.label())], bytes as f64);
        }
    }
    let help = "Bytes in request tunnels that were lost on the way to a peer.";
    page.family("graticule_tunnel_lost_bytes_total", Kind::Counter, help);
    for summary in summaries {
        page.sample(&[("peer", summary.node.as_str())], summary.counts.lost_bytes as f64);
    }
    let help = "Sum of the congestion windows of the request tunnels to a peer.";
    page.family("graticule_tunnel_congestion_window_bytes", Kind::Gauge, help);
    for summary in summaries {
        page.sample(&[("peer", summary.node.as_str())], summary.window_bytes as f64);
    }
}
