//! `[otlp]`: the export of traces and metrics.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, required, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, number, text};

use super::mesh::HostAndPort;

settings! {
    /// The configuration of the OpenTelemetry exporter.
    #[derive(Debug, Clone, PartialEq)]
    pub struct OtlpConfig {
        /// The collector. It must be in a place to which the node's region may send what it records.
        endpoint: HostAndPort = required("\"http://127.0.0.1:4318\"", endpoint);
        /// The share of requests without a trace context for which a trace is started: 0 to 1.
        traces_share: f64 = default(0.01, share) => "traces_percent";
        /// Maximum number of spans per second, including those of traces that clients started. The
        /// highest value is the capacity of the export queue, which is emptied once per second.
        spans_per_second_max: u32 = default(1_000, count(0..=4_096));
    }
}

/// Reads a percentage as a share from 0 to 1.
fn share(diagnostics: &Diagnostics, node: &Node) -> Option<f64> {
    Some(number(0.0..=100.0)(diagnostics, node)? / 100.0)
}

fn endpoint(diagnostics: &Diagnostics, node: &Node) -> Option<HostAndPort> {
    let written = text(diagnostics, node)?;
    let authority = written.strip_prefix("http://").map(|rest| rest.trim_end_matches('/'));
    let endpoint = authority.and_then(|authority| authority.parse().ok());
    if endpoint.is_none() {
        diagnostics.error_with(
            node.location,
            "expected the address of a collector such as `http://127.0.0.1:4318`, without a path",
            "OTLP is sent over unencrypted HTTP: run a collector next to the node to forward it",
        );
    }
    endpoint
}
