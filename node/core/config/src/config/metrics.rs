//! `[metrics]`: a listener for Prometheus, and limits on the number of series.

use graticule_node_reader::keys;

keys! {
    /// The configuration of metrics.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct MetricsConfig {
        /// The address and port of a listener that has only `/metrics`.
        pub listen: Option<std::net::SocketAddr> = string(super::address).optional().public();
        /// How many of the busiest tenants get their own series.
        pub tenants_max: u32 = integer(1..=10_000).or(100).public();
        /// How many consumers get their own series.
        pub consumers_max: u32 = integer(0..=10_000).or(200).public();
    }
}
