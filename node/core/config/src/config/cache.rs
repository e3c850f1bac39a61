//! `[cache]`: the memory for stored responses.

use graticule_node_reader::settings::{default, settings};
use graticule_node_reader::value_readers::size;

settings! {
    /// The configuration of the response cache.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct CacheConfig {
        /// The memory for the responses of all tenants, which is allocated on use.
        bytes_max: u64 = default(256 << 20, size(0..=1 << 40));
    }
}
