//! `[cache]`: the memory for stored responses.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::integer;

settings! {
    /// The configuration of the response cache.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct CacheConfig {
        /// The memory for the responses of all tenants, which is allocated on use.
        bytes_max: u64 = default(256 << 20, bytes);
    }
}

fn bytes(diagnostics: &Diagnostics, node: &Node) -> Option<u64> {
    integer(0..=1 << 40)(diagnostics, node).map(i64::unsigned_abs)
}
