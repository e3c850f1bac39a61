//! `[metrics]`: a listener for Prometheus, and limits on the number of series.

use graticule_node_reader::settings::{default, optional, settings};
use graticule_node_reader::value_readers::count;

settings! {
    /// The configuration of metrics.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct MetricsConfig {
        /// The address of a listener that serves only the metrics, if there is one.
        listen: Option<std::net::SocketAddr> = optional(super::address);
        /// Maximum number of tenants with metrics of their own; the others share one set.
        tenants_max: u32 = default(100, count(1..=10_000));
        /// Maximum number of consumers, of all tenants, with series of their own; the others share one set.
        consumers_max: u32 = default(200, count(0..=10_000));
    }
}
