//! A node of a planned fleet, and its configuration file.

use std::net::IpAddr;

use super::{
    ACCESS_LOG, ACME_HOST, ACME_ROOT, ADMIN_PORT, COLLECTOR, DATA, DNS_PORT, FleetPlan, GEO, HOME, HTTP_PORT,
    HTTPS_PORT, MESH_PORT, RegionPlan, dns_name,
};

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
    pub(crate) fn configuration(&self, seeds: &[String], fleet: &FleetPlan) -> String {
        let seeds: Vec<_> = seeds.iter().map(|seed| format!("\"{seed}:{MESH_PORT}\"")).collect();
        let is_named = fleet.dns && self.region.nat.is_none();
        let public = if is_named { format!("public = [\"{}\"]\n", self.address) } else { String::new() };
        let is_name_server = fleet.name_servers().any(|server| server == self.name);
        let dns =
            if is_name_server { format!("dns = [\"{}:{DNS_PORT}\"]\n", self.address) } else { String::new() };
        let https = fleet.acme.then(|| {
            format!(
                r#"https = "0.0.0.0:{HTTPS_PORT}"

[acme]
email = "ops@nodes.example"
directory = "https://{ACME_HOST}/directory"
ca = "{ACME_ROOT}"
"#
            )
        });
        let otlp = fleet.collector_region().map_or_else(String::new, |RegionPlan { country, .. }| {
            format!(
                r#"
[otlp]
endpoint = "http://{COLLECTOR}"
country = "{country}"
signals = ["traces", "logs"]
"#
            )
        });
        format!(
            r#"name = "{name}"
data = "{DATA}"
documents = "{HOME}"
workers = {workers}

[limits]
requests_in_flight_max = {requests_in_flight_max}

[geo]
databases = ["{GEO}"]
embedded = false

[ingress]
http = "0.0.0.0:{HTTP_PORT}"
{public}{dns}{https}
[mesh]
listen = "{address}:{MESH_PORT}"
seeds = [{seeds}]
certificate = "{HOME}/node.pem"
key = "{HOME}/node.key"
authorities = "{HOME}/ca.pem"

[admin]
listen = "127.0.0.1:{ADMIN_PORT}"
open = true

[access_log]
path = "{ACCESS_LOG}"
{otlp}"#,
            name = self.name,
            workers = self.region.workers,
            requests_in_flight_max = fleet.requests_in_flight_max,
            https = https.or_else(|| Some(fleet.stand_ins.as_ref()?.ingress())).unwrap_or_default(),
            address = self.address,
            seeds = seeds.join(", "),
        )
    }
}
