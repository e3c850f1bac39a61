//! `[usage]`: usage records for billing.

use std::time::Duration;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, duration};

settings! {
    /// The configuration of usage records.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct UsageConfig {
        /// The time that one record covers: whole seconds that divide a day.
        period: Duration = default(Duration::from_hours(1), period);
        /// Maximum number of records that wait for their export. Beyond it, records cover several periods.
        records_max: u32 = default(1_000_000, count(1..=100_000_000));
    }
}

/// Reads the length of a period. It divides a day, so that no period belongs to two days or months.
fn period(diagnostics: &Diagnostics, node: &Node) -> Option<Duration> {
    let period = duration(Duration::from_secs(1)..=DAY)(diagnostics, node)?;
    let divides_day = period.subsec_nanos() == 0 && DAY.as_secs().is_multiple_of(period.as_secs());
    if !divides_day {
        let help = "write a duration such as \"1m\", \"15m\", \"1h\" or \"24h\"";
        diagnostics.error_with(node.location, "expected whole seconds that divide a day", help);
    }
    divides_day.then_some(period)
}

const DAY: Duration = Duration::from_hours(24);
