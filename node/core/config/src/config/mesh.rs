//! `[mesh]`: the connections to other nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_mesh::congestion::Algorithm;
use graticule_node_policy::policy::HostPattern;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, at_most, entries, name};
use graticule_node_reader::toml_tree::{Entry, Node};

use super::{NodeConfig, address, path};

keys! {
    /// The configuration of the connections to other nodes.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct MeshConfig {
        /// The UDP address and port. Each worker uses one of the following ports.
        // Worker `i` uses this port plus 1 plus `i`.
        pub listen: SocketAddr = string(mesh_address).or_text(([0, 0, 0, 0], 7400).into()).public();
        /// Where peers reach this node. Required if `listen` is a wildcard.
        fn advertise: Option<SocketAddr> = string(reachable_address).otherwise("`listen`").public();
        /// The address that the node announces to other nodes; by default, the same.
        let advertise: SocketAddr = |table| listen.map(|listen| advertise(table, listen));
        /// The nodes to connect to first, as `HOST:PORT`.
        pub seeds: Vec<HostAndPort> = values(64, parsed()).or_default().public();
        /// The file with the node's certificate and intermediates.
        pub certificate: PathBuf = string(path).required("\"node.pem\"");
        /// The file with the certificate's private key.
        pub key: PathBuf = string(path).required("\"node.key\"");
        /// The file with the CA certificates of the mesh.
        pub authorities: PathBuf = string(path).required("\"ca.pem\"");
        /// Addresses that override those that peers advertise, by node.
        pub dial: BTreeMap<NodeName, SocketAddr> =
            custom(dial, || map(DIAL_MAX, text())).or_default().public();
        /// The peers to connect to in each region.
        pub tunnels_per_region_max: u32 = integer(1..=64).or(8).public();
        /// How long a request waits for a tunnel.
        // This is the wait for a free stream.
        pub open_timeout: Duration = duration(millis(10)..=minutes(1)).or(millis(500)).public();
        /// The congestion control of tunnels.
        pub congestion_control: Algorithm = one_of(ALGORITHMS).or(Algorithm::Backbone).public();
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
fn advertise(table: &Table<'_>, listen: SocketAddr) -> SocketAddr {
    if table.entry("advertise").is_none() && listen.ip().is_unspecified() {
        table.diagnostics().error_with(
            table.entry("listen").map_or(table.location, |entry| entry.node.location),
            format!("`{listen}` is every address of this machine, and others need one to dial"),
            "add `advertise = \"192.0.2.7:7400\"` with the address that they reach",
        );
    }
    MeshConfig::advertise(table).unwrap_or(listen)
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
const DIAL_MAX: usize = 10_000;
