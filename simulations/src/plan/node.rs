//! A node of a planned fleet, and its configuration file.

use std::net::IpAddr;

use super::{ACCESS_LOG, ADMIN_PORT, DATA, GEO, HOME, HTTP_PORT, MESH_PORT, RegionPlan, dns_name};

/// A node of the fleet.
#[derive(Debug, Clone)]
pub(crate) struct NodePlan {
    pub(crate) name: String,
    pub(crate) region: RegionPlan,
    pub(crate) address: IpAddr,
}

impl NodePlan {
    pub(crate) fn dns_name(&self) -> String {
        dns_name(&self.name)
    }

    /// Returns the node's `node.toml`, with these names as seeds.
    pub(crate) fn configuration(&self, seeds: &[String], requests_in_flight_max: u32) -> String {
        let seeds: Vec<_> = seeds.iter().map(|seed| format!("\"{seed}:{MESH_PORT}\"")).collect();
        format!(
            r#"name = "{name}"
data = "{DATA}"
documents = "{HOME}"
workers = 1

[limits]
requests_in_flight_max = {requests_in_flight_max}

[geo]
databases = ["{GEO}"]
embedded = false

[ingress]
http = "0.0.0.0:{HTTP_PORT}"

[mesh]
listen = "{address}:{MESH_PORT}"
seeds = [{seeds}]
certificate = "{HOME}/node.pem"
key = "{HOME}/node.key"
authorities = "{HOME}/ca.pem"

[admin]
listen = "127.0.0.1:{ADMIN_PORT}"

[access_log]
path = "{ACCESS_LOG}"
"#,
            name = self.name,
            address = self.address,
            seeds = seeds.join(", "),
        )
    }
}
