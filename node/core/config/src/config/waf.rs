//! `[waf]`: the engines of the web application firewall.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, optional, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, expecting, values};

settings! {
    /// The configuration of the web application firewall.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct WafConfig {
        /// They receive requests in cleartext, so they must be in this region.
        engines: BTreeSet<SocketAddr> = default(BTreeSet::new(), engines);
        /// Maximum number of inspections in flight at each engine; `None` for the number of workers.
        requests_max: Option<u16> = optional(count(1..=1_024));
        /// Maximum number of requests of one tenant that wait for an engine.
        queue_max: u16 = default(256, count(1..=10_000));
    }
}

fn engines(diagnostics: &Diagnostics, node: &Node) -> Option<BTreeSet<SocketAddr>> {
    let address = expecting::<SocketAddr>("an address and port such as `127.0.0.1:8480`");
    values(ENGINES_MAX, address)(diagnostics, node).map(BTreeSet::from_iter)
}

const ENGINES_MAX: usize = 16;
