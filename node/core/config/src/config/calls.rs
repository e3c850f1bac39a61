//! `[calls]`: the call log and the daily totals of tenants with a portal.

use graticule_node_reader::settings::{default, settings};
use graticule_node_reader::value_readers::size;

settings! {
    /// The configuration of the call log.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct CallsConfig {
        /// The room on the disk for the calls and totals of all tenants.
        bytes_max: u64 = default(2 << 30, size(1 << 20..=1 << 40));
    }
}
