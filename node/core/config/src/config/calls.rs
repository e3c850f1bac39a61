//! `[calls]`: the call log and the daily totals of tenants with a portal.

use graticule_node_reader::keys;

keys! {
    /// The configuration of the call log.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    pub struct CallsConfig {
        /// The disk space for all tenants together.
        pub bytes_max: u64 = size(1 << 20..=1 << 40).or(2 << 30).public();
    }
}
