//! Runs a fleet of real nodes on one machine: their ports, files and processes, and the network between
//! them.
//!
//! `graticule demo`, `graticule-sim live` and the integration tests use it. They create the nodes, write
//! the documents, call [`prepare`], start each node with a command of their own, and wait with
//! [`until_connected`].

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::client;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::ca;
use tokio::time::{sleep, timeout};

mod admin;
mod node;
pub mod ports;
mod process;
mod region;
pub mod wan;

pub use node::{MESH_PORTS, Node, PeerAddresses};
pub use process::{Process, resident_bytes};
pub use region::{AP_SOUTHEAST, EU_CENTRAL, Region, US_EAST, at, fleet_document, link_between};

use wan::{LinkConditions, Relays, Route};

/// What the nodes of a fleet have in common. Paths are relative to the directory of each node.
#[derive(Debug, Clone, Copy)]
pub struct Settings<'a> {
    /// The name of the mesh.
    pub mesh: &'a str,
    /// The directory of the documents.
    pub documents: &'a str,
    /// The directory of the certificates for clients. Without it, the nodes do not accept HTTPS.
    pub certificates: Option<&'a str>,
    /// Additional tables of the configuration. Keys before the first of them belong to `[admin]`.
    pub tables: &'a str,
}

/// Creates a certificate authority in the directory `authority`, and writes the certificate and the
/// configuration of each node. `link` returns the conditions between two nodes, by their positions, or
/// `None` if they connect directly.
///
/// Returns the running links, which end when they are dropped.
pub async fn prepare(
    authority: &Path,
    nodes: &[Node],
    settings: &Settings<'_>,
    link: impl Fn(usize, usize) -> Option<LinkConditions>,
) -> io::Result<Relays> {
    let mesh = settings.mesh.parse().map_err(io::Error::other)?;
    let now = World::system().clock.wall();
    ca::init(authority, &mesh, ca::CERTIFICATE_DAYS_DEFAULT, now).map_err(io::Error::other)?;
    let (relays, dialled) = connect(nodes, link).await?;
    for (node, dial) in nodes.iter().zip(dialled) {
        let address = |seed: &Node| {
            dial.iter().find(|(name, _)| *name == seed.name).map_or(seed.mesh, |(_, address)| *address)
        };
        let seeds = nodes.iter().filter(|seed| seed.is_seed && seed.name != node.name).map(address).collect();
        let identity = node.issue_certificate(authority)?;
        node.configure(settings, &identity, &PeerAddresses { seeds, dial })?;
    }
    Ok(relays)
}

/// Starts the links, and returns for each node the names and addresses of the peers that it dials
/// through them.
async fn connect(
    nodes: &[Node],
    link: impl Fn(usize, usize) -> Option<LinkConditions>,
) -> io::Result<(Relays, Vec<Vec<(String, SocketAddr)>>)> {
    let pairs = (0..nodes.len()).flat_map(|from| (0..nodes.len()).map(move |to| (from, to)));
    let links = pairs.filter(|(from, to)| from != to);
    let links: Vec<_> = links.filter_map(|(from, to)| Some((from, to, link(from, to)?))).collect();
    let route = |(_, to, conditions): &(usize, usize, LinkConditions)| Route {
        target: nodes[*to].mesh,
        ports: MESH_PORTS,
        conditions: Arc::clone(conditions),
    };
    let (relays, addresses) = Relays::start(links.iter().map(route).collect()).await?;
    let mut dialled = vec![Vec::new(); nodes.len()];
    for ((from, to, _), address) in links.into_iter().zip(addresses) {
        dialled[from].push((nodes[to].name.clone(), address));
    }
    Ok((relays, dialled))
}

/// Waits until every running node has a usable tunnel to every other. Fails with the end of the logs if
/// the process of a node ends, or after `limit`.
pub async fn until_connected<'a>(nodes: impl Iterator<Item = &'a Node>, limit: Duration) -> io::Result<()> {
    let running: Vec<_> = nodes.filter(|node| node.is_running()).collect();
    let connecting = async {
        while !are_connected(&running).await? {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    };
    timeout(limit, connecting).await.unwrap_or_else(|_| {
        let logs: Vec<_> = running.iter().map(|node| node.log_end()).collect();
        let message = format!("the nodes did not connect within {limit:?}\n{}", logs.join("\n"));
        Err(io::Error::new(io::ErrorKind::TimedOut, message))
    })
}

async fn are_connected(nodes: &[&Node]) -> io::Result<bool> {
    nodes.iter().try_for_each(|node| node.check())?;
    for node in nodes {
        // A node that is still starting does not respond.
        let Ok(tunnels) = node.call(&client::tunnels()).await else { return Ok(false) };
        let usable = tunnels.iter().filter(|tunnel| tunnel.condition == "usable").count();
        if usable + 1 != nodes.len() {
            return Ok(false);
        }
    }
    Ok(true)
}

const POLL_INTERVAL: Duration = Duration::from_millis(100);
