//! `[usage]`: usage records for billing.

use std::time::Duration;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::toml_tree::Node;

keys! {
    /// The configuration of usage records.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct UsageConfig {
        /// The time that one record covers; it must divide a day.
        pub period: Duration = duration(seconds(1)..=DAY).check(check_period).or(hours(1)).public();
        /// Records that wait for their export.
        // Beyond it, records cover several periods.
        pub records_max: u32 = integer(1..=100_000_000).or(1_000_000).public();
    }
}

/// A period divides a day, so that none belongs to two days or months.
fn check_period(diagnostics: &Diagnostics, node: &Node, period: &Duration) {
    if period.subsec_nanos() != 0 || !DAY.as_secs().is_multiple_of(period.as_secs()) {
        let help = "write a duration such as \"1m\", \"15m\", \"1h\" or \"24h\"";
        diagnostics.error_with(node.location, "expected whole seconds that divide a day", help);
    }
}

const DAY: Duration = Duration::from_hours(24);
