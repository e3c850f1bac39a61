//! `[cache]`: the memory for stored responses.

use graticule_node_reader::keys;

keys! {
    /// The configuration of the response cache.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct CacheConfig {
        /// The memory for cached responses of all tenants.
        pub bytes_max: u64 = size(0..=1 << 40).or(256 << 20).public();
    }
}
