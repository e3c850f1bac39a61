//! `[waf]`: the engines of the web application firewall.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use graticule_gossip_core::RegionName;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::toml_tree::Node;

keys! {
    /// The configuration of the web application firewall.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct WafConfig {
        /// The addresses and ports of engines.
        // They receive requests in cleartext, so the tenants' rules must permit their place.
        pub engines: BTreeSet<SocketAddr> =
            values(16, expecting::<SocketAddr>("an address and port such as `127.0.0.1:8480`"))
                .then(|_, _, engines| Some(BTreeSet::from_iter(engines)))
                .or_default()
                .public();
        /// The region of the engines, unless they are on loopback.
        // Without this, they may be anywhere.
        pub region: Option<RegionName> = parsed::<RegionName>().optional().public();
        /// Concurrent inspections per engine.
        pub requests_max: Option<u16> = integer(1..=1_024).otherwise("the number of workers").public();
        /// Waiting requests of each tenant.
        pub queue_max: u16 = integer(1..=10_000).or(256).public();
    }
}

impl WafConfig {
    /// Returns the address of an engine that is not on loopback.
    pub fn remote_engine(&self) -> Option<SocketAddr> {
        self.engines.iter().copied().find(|engine| !engine.ip().to_canonical().is_loopback())
    }
}

/// Reports an engine on another machine whose region is not written. The node still starts.
pub(super) fn check(diagnostics: &Diagnostics, node: &Node, config: &WafConfig) {
    if config.region.is_none()
        && let Some(engine) = config.remote_engine()
    {
        diagnostics.hazard(
            node.location,
            format!(
                "it is unknown where the engine `{engine}` is, so tenants with restricted residency have none"
            ),
            "add `region = \"eu-central\"` to `[waf]`, for where the engines run",
        );
    }
}
