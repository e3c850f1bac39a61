//! The files, names and ports of a fleet that runs an operator's own documents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_node_policy::policy::ListenerName;
use rustls::ServerConfig;

use super::{ADMIN_PORT, HTTP_PORT, HTTPS_PORT, TenantPlan, tenant_path};

/// An operator's documents, with stand-ins for backends and credentials.
#[derive(Debug)]
pub struct StandIns {
    /// The texts by their paths in the directory of documents.
    pub(crate) documents: BTreeMap<String, String>,
    /// The paths and texts of the files in [`CERTIFICATES`].
    pub(crate) certificates: Vec<(String, String)>,
    /// The ports of TCP services.
    pub(crate) tcp_ports: BTreeSet<u16>,
    /// The HTTP port of each named listener. The next one is for HTTPS.
    pub(crate) listeners: BTreeMap<ListenerName, u16>,
    /// The number of [addresses](super::backend_alias) that each backend needs.
    pub(crate) backend_aliases: u8,
    pub(crate) has_providers: bool,
    /// Whether any tenant has a firewall.
    pub(crate) has_waf: bool,
    pub(crate) backend_tls: Arc<ServerConfig>,
}

impl StandIns {
    /// Returns the further keys of `[ingress]` in `node.toml`, and the tables that follow it.
    pub(super) fn ingress(&self) -> String {
        let tcp: Vec<_> = self.tcp_ports.iter().map(|port| format!("0.0.0.0:{port}")).collect();
        let line = |(name, port): (&ListenerName, &u16)| {
            format!("listeners.{name} = {{ http = '0.0.0.0:{port}', https = '0.0.0.0:{}' }}\n", port + 1)
        };
        let listeners = self.listeners.iter().map(line).collect::<Vec<_>>().concat();
        let waf = if self.has_waf {
            format!("\n[waf]\nengines = [\"127.0.0.1:{WAF_PORT}\"]\nrequests_max = 1024\n")
        } else {
            String::new()
        };
        format!(
            "https = \"0.0.0.0:{HTTPS_PORT}\"\ncertificates = \"{CERTIFICATES}\"\ntcp = {tcp:?}\n{listeners}{waf}"
        )
    }

    /// Returns another version of a tenant's document, with the residency of `tenant` unless that is empty.
    pub(super) fn tenant_document(&self, tenant: &TenantPlan, version: u64) -> Option<String> {
        let mut document: toml::Table = self.documents.get(&tenant_path(&tenant.id))?.parse().ok()?;
        document.insert("version".to_owned(), i64::try_from(version).ok()?.into());
        if !tenant.residency.is_empty() {
            document.extend(format!("[residency]\n{}", tenant.residency).parse::<toml::Table>().ok()?);
        }
        Some(document.to_string())
    }
}

/// Returns the DNS name of all backends of a region at one of their [addresses](super::backend_alias).
pub(crate) fn backends_name(region: &str, alias: u8) -> String {
    format!("{region}.backends-{alias}.example")
}

/// Returns the simulated port of a TCP service. Those of the nodes' own listeners become unassigned ones.
pub(crate) fn service_port(written: u16) -> u16 {
    match written {
        HTTP_PORT => 4,
        HTTPS_PORT => 6,
        ADMIN_PORT => 8,
        WAF_PORT => 10,
        other => other,
    }
}

const WAF_PORT: u16 = 8480;
/// The directory of a node's server certificates.
pub(crate) const CERTIFICATES: &str = "/etc/certificates";
/// The header that tells backends the [host](TenantPlan::host) by which the simulator knows a request's tenant.
pub(crate) const X_SIMULATED_HOST: &str = "x-simulated-host";
