//! `[evidence]`: signed records of where the requests of tenants were handled.

use std::time::Duration;

use graticule_node_reader::settings::{default, settings};
use graticule_node_reader::value_readers::duration;

settings! {
    /// The configuration of evidence of residency.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct EvidenceConfig {
        /// How long records are kept, with their certificates and rules.
        retention: Duration = default(days(400), duration(days(62)..=days(3_660)));
    }
}

const fn days(count: u64) -> Duration {
    Duration::from_hours(24 * count)
}
