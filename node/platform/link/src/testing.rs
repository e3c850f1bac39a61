//! Helpers for tests: two nodes with a tunnel between them, and documents.

#![expect(clippy::unwrap_used, reason = "for the tests of this and other crates")]

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::document;
use graticule_node_policy::policy::Policy;
use graticule_node_reader::source::Source;
use graticule_node_runtime::task;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::testing::{authority, identity};
use graticule_node_tls::identity::{ExpectedPeer, Identity};
use http::HeaderMap;
use quinn::{Connection, Endpoint};

use crate::tunnel::{self, Dial, TunnelPurpose};

pub const LOOPBACK: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// Runs a test on a runtime like a worker's.
pub fn run<F: Future>(test: F) -> F::Output {
    task::local_runtime().unwrap().block_on(async {
        tokio::time::timeout(Duration::from_secs(30), test).await.expect("the test hangs")
    })
}

/// Waits until `condition` holds, and fails if that takes too long.
pub async fn eventually(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..20_000 {
        if condition() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("not within twenty seconds: {what}");
}

/// One end of a [`Pair`].
pub struct End {
    pub identity: Identity,
    pub endpoint: Endpoint,
    pub connection: Connection,
}

/// A tunnel between `edge-1` in `us` and `node-1` in `eu`.
pub struct Pair {
    pub edge: End,
    pub node: End,
}

pub fn congestion() -> tunnel::Congestion {
    tunnel::Congestion::new(graticule_node_mesh::congestion::Algorithm::Backbone, &World::system())
}

pub fn backlog() -> tunnel::Backlog {
    tunnel::Backlog::new(u64::MAX, World::system().clock, Arc::default())
}

pub fn endpoint(identity: &Identity) -> Endpoint {
    let server = identity.server_config().unwrap();
    tunnel::bind(
        &World::system(),
        LOOPBACK,
        server,
        &identity.tunnel_secret(),
        TunnelPurpose::Requests { congestion: congestion(), route_mtu: None },
    )
    .unwrap()
}

pub fn dial_to(endpoint: &Endpoint) -> Dial {
    Dial {
        address: endpoint.local_addr().unwrap(),
        expect: ExpectedPeer::ANY,
        expected_rtt: Duration::from_millis(1),
        carries: TunnelPurpose::Requests { congestion: congestion(), route_mtu: None },
    }
}

pub async fn pair() -> Pair {
    let authority = authority("atlas");
    let edge = identity(&authority, "us", "edge-1");
    let node = identity(&authority, "eu", "node-1");
    let at_edge = endpoint(&edge);
    let at_node = endpoint(&node);
    let dialling = tunnel::dial(&at_edge, &edge, dial_to(&at_node), |_| Ok(()));
    let accepting = async { at_node.accept().await.unwrap().await.unwrap() };
    let (dialled, accepted) = tokio::join!(dialling, accepting);
    Pair {
        edge: End { identity: edge, endpoint: at_edge, connection: dialled.unwrap().0 },
        node: End { identity: node, endpoint: at_node, connection: accepted },
    }
}

/// Regions `eu`, `us` and `asia`.
pub const FLEET: &str = r#"
version = 3
mesh = "atlas"
revoked = ["thief"]
[regions.eu]
country = "DE"
latitude = 50.0
longitude = 8.0
[regions.us]
country = "US"
latitude = 39.0
longitude = -77.0
[regions.asia]
country = "SG"
latitude = 1.0
longitude = 103.0
"#;

pub fn policy(tenants: &[String]) -> Policy {
    let named = |(at, text): (usize, &String)| Source::new(format!("{at}.toml"), text.clone());
    let tenants: Vec<_> = tenants.iter().enumerate().map(named).collect();
    document::load(&Source::new("fleet.toml", FLEET), &tenants).expect("the documents are good").policy
}

/// Returns the document of a tenant at `<id>.example` that may be served in these countries, with these
/// pools.
pub fn tenant(id: &str, countries: &[&str], pools: &[(&str, SocketAddr)]) -> String {
    let countries: Vec<_> = countries.iter().map(|country| format!("\"country:{country}\"")).collect();
    let pools: Vec<_> = pools
        .iter()
        .map(|(region, address)| format!("[pools.{region}]\nbackends = [\"{address}\"]\n"))
        .collect();
    let pools = pools.concat();
    format!(
        "version = 5\nid = \"{id}\"\n[[match]]\nhost = \"{id}.example\"\n[residency]\nallow = [{}]\n{pools}",
        countries.join(", ")
    )
}

/// Returns a header map with these names and values.
pub fn fields(lines: &[(&'static str, &str)]) -> HeaderMap {
    lines.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}
