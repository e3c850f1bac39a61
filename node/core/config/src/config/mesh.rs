//! `[mesh]`: the connections to other nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_mesh::congestion::Algorithm;
use graticule_node_policy::policy::HostPattern;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, required, settings};
use graticule_node_reader::table_reader::{Table, at_most, entries, name};
use graticule_node_reader::toml_tree::{Entry, Node};
use graticule_node_reader::value_readers::{count, duration, one_of, parsed, values};

use super::{NodeConfig, address, path};

settings! {
    /// The configuration of the connections to other nodes.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct MeshConfig {
        /// Address and UDP port of the control endpoint. Worker `i` uses this port plus 1 plus `i`.
        listen: SocketAddr = default(([0, 0, 0, 0], 7400).into(), mesh_address);
        /// The address that the node announces to other nodes; by default, the same.
        advertise: SocketAddr = advertise(listen);
        /// Nodes to contact first when the node starts: any nodes of the mesh.
        seeds: Vec<HostAndPort> = default(Vec::new(), values(64, parsed));
        /// The file with the node's certificate chain (PEM).
        certificate: PathBuf = required("\"node.pem\"", path);
        /// The file with the node's private key (PEM).
        key: PathBuf = required("\"node.key\"", path);
        /// The file with the certificate authorities that other nodes are verified against (PEM).
        authorities: PathBuf = required("\"ca.pem\"", path);
        /// Addresses of nodes that cannot be reached at the address that they announce.
        dial: BTreeMap<NodeName, SocketAddr> = default(BTreeMap::new(), dial);
        /// Maximum number of nodes in one region to keep tunnels to.
        tunnels_per_region_max: u32 = default(8, count(1..=64));
        /// Maximum time that a request waits for a free stream in a tunnel.
        open_timeout: Duration = default(Duration::from_millis(500), duration(OPEN_TIMEOUTS));
        /// The congestion control for what this node sends through request tunnels.
        congestion_control: Algorithm = default(Algorithm::Backbone, one_of(ALGORITHMS));
    }
}

/// A host name or address, and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostAndPort {
    host: String,
    port: u16,
}

/// The error for a text that is not a host with a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a host and port such as `node.example:7400`")]
pub struct HostAndPortError;

/// Reads `advertise`. By default, it is `listen`, which must not be a wildcard address then.
fn advertise(listen: Option<SocketAddr>) -> impl FnOnce(&Table<'_>, &str) -> Option<SocketAddr> {
    move |table, key| {
        let listen = listen?;
        if table.entry(key).is_none() && listen.ip().is_unspecified() {
            table.diagnostics().error_with(
                table.entry("listen").map_or(table.location, |entry| entry.node.location),
                format!("`{listen}` is every address of this machine, and others need one to dial"),
                "add `advertise = \"192.0.2.7:7400\"` with the address that they reach",
            );
        }
        Some(table.or(key, listen, reachable_address))
    }
}

fn reachable_address(diagnostics: &Diagnostics, node: &Node) -> Option<SocketAddr> {
    let address = mesh_address(diagnostics, node)?;
    let help = "write the address that they reach this node at";
    if address.ip().is_unspecified() {
        diagnostics.error_with(node.location, "other nodes cannot connect to this address", help);
    } else if is_for_documentation(address.ip()) {
        let message = format!("`{}` is an address for examples, which no other node can reach", address.ip());
        diagnostics.warn(node.location, message, help);
    }
    Some(address)
}

/// Returns whether an address is reserved for documentation (RFC 5737, RFC 3849).
fn is_for_documentation(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => address.is_documentation(),
        IpAddr::V6(address) => address.segments().starts_with(&[0x2001, 0xdb8]),
    }
}

/// Reads an address whose port leaves room for the ports of the workers, which follow it.
fn mesh_address(diagnostics: &Diagnostics, node: &Node) -> Option<SocketAddr> {
    let address = address(diagnostics, node)?;
    let port_max = u16::MAX - NodeConfig::WORKERS_MAX;
    if address.port() == 0 || address.port() > port_max {
        diagnostics.error_with(
            node.location,
            format!("expected a port from 1 to {port_max}, found {}", address.port()),
            "the workers take the ports behind it",
        );
        return None;
    }
    Some(address)
}

fn dial(diagnostics: &Diagnostics, node: &Node) -> Option<BTreeMap<NodeName, SocketAddr>> {
    let written = entries(diagnostics, node)?;
    let written = at_most(diagnostics, written, DIAL_MAX, "nodes");
    let node = |entry: &Entry| {
        let node = name(diagnostics, entry);
        let address = mesh_address(diagnostics, &entry.node);
        if address.is_some() && entry.node.as_text().is_some_and(|text| text.starts_with(':')) {
            diagnostics.error(entry.node.location, "expected the address of that node before the port");
        }
        node.zip(address)
    };
    Some(written.iter().filter_map(node).collect())
}

impl FromStr for HostAndPort {
    type Err = HostAndPortError;

    fn from_str(text: &str) -> Result<Self, HostAndPortError> {
        if let Ok(address) = text.parse::<SocketAddr>() {
            let port = Some(address.port()).filter(|port| *port > 0);
            return port.map(|port| Self { host: address.ip().to_string(), port }).ok_or(HostAndPortError);
        }
        let (host, port) = text.rsplit_once(':').ok_or(HostAndPortError)?;
        let port = port.parse().ok().filter(|port| *port > 0).ok_or(HostAndPortError)?;
        HostPattern::resolvable(host).map(|host| Self { host, port }).ok_or(HostAndPortError)
    }
}

impl fmt::Display for HostAndPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

const ALGORITHMS: &[(&str, Algorithm)] = &[("backbone", Algorithm::Backbone), ("cubic", Algorithm::Cubic)];
const OPEN_TIMEOUTS: RangeInclusive<Duration> = Duration::from_millis(10)..=Duration::from_mins(1);
const DIAL_MAX: usize = 10_000;
