//! Helpers for tests: two nodes with a tunnel between them, documents, bodies, and plain HTTP requests.

#![expect(clippy::unwrap_used, reason = "for the tests of this and other crates")]

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use graticule_geo::Locator;
use graticule_node_base::resolved::Resolved;
use graticule_node_mesh::mesh::{Condition, Cost, MeshState, PeerState, Preference, RegionState};
use graticule_node_policy::document;
use graticule_node_policy::policy::Policy;
use graticule_node_reader::source::Source;
use graticule_node_routing::decide::{LocalNode, Snapshot};
use graticule_node_routing::pool::{self, Pools};
use graticule_node_runtime::task;
use graticule_node_runtime::world::{Names, World};
use graticule_node_shared::{Moment, PeerId};
use graticule_node_state::PeerTarget;
use graticule_node_tls::identity::testing::{authority, identity};
use graticule_node_tls::identity::{ExpectedPeer, Identity};
use http::HeaderMap;
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use quinn::{Connection, Endpoint};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::tunnel::{self, Dial, TunnelPurpose};

mod backend;

pub use backend::*;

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

/// A resolver that returns these addresses for every name, or an error if there are none.
#[derive(Debug, Default)]
pub struct Addresses(pub Mutex<Vec<SocketAddr>>);

#[async_trait]
impl Names for Addresses {
    async fn resolve(&self, _: &str) -> io::Result<Vec<SocketAddr>> {
        let addresses = self.0.lock().unwrap().clone();
        if addresses.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(addresses) }
    }

    async fn lookup(&self, _: &str) -> io::Result<Resolved> {
        Err(io::ErrorKind::Unsupported.into())
    }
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
    tunnel::Backlog::new(World::system().clock, Arc::default())
}

pub fn endpoint(identity: &Identity) -> Endpoint {
    let server = identity.server_config().unwrap();
    tunnel::bind(
        &World::system(),
        LOOPBACK,
        server,
        &identity.tunnel_secret(),
        TunnelPurpose::Requests(congestion()),
    )
    .unwrap()
}

pub fn dial_to(endpoint: &Endpoint) -> Dial {
    Dial {
        address: endpoint.local_addr().unwrap(),
        expect: ExpectedPeer::ANY,
        expected_rtt: Duration::from_millis(1),
        carries: TunnelPurpose::Requests(congestion()),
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

pub fn target(id: u32, node: &str, region: &str, base: SocketAddr) -> PeerTarget {
    PeerTarget {
        id: PeerId(id),
        node: node.parse().unwrap(),
        region: region.parse().unwrap(),
        base,
        workers: 1,
        expected_rtt: Duration::from_millis(1),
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

/// Returns a snapshot of `node` in `region` with these peers, all of them usable.
pub fn snapshot(policy: Policy, (node, region): (&str, &str), peers: &[PeerTarget]) -> Snapshot {
    let here = policy.fleet.region_by_name(&region.parse().unwrap()).unwrap();
    let peer = |target: &PeerTarget| PeerState {
        id: target.id,
        node: target.node.clone(),
        condition: Condition::Usable,
        exceptions: Arc::default(),
        load: None,
        rtt: None,
        acceptance_timeout: Duration::from_millis(150),
        awaited_until: None,
    };
    let state = |region: &graticule_node_policy::policy::Region| RegionState {
        cost: Cost(1_000),
        load: 0.0,
        peers: peers.iter().filter(|target| target.region == region.name).map(peer).collect(),
    };
    let regions = policy.fleet.regions.iter().map(state).collect();
    let mut pools = Pools::default();
    pools.adopt(&policy, Some(here), &pool::Sources::default(), Moment::default());
    Snapshot {
        policy: Arc::new(policy),
        locator: Arc::new(Locator::default()),
        mesh: Arc::new(MeshState { regions, preference: Preference::default() }),
        pools: Arc::new(pools.states()),
        request_counters: Arc::default(),
        budgets: Arc::default(),
        cordons: Arc::default(),
        here: LocalNode { node: node.parse().unwrap(), region: here },
    }
}

/// Reads a body to its end and returns its data and trailers.
pub async fn collect<B: Body<Data = Bytes> + Unpin>(
    body: &mut B,
) -> Result<(Vec<u8>, Option<HeaderMap>), B::Error> {
    let mut data = Vec::new();
    let mut trailers = None;
    while let Some(frame) = body.frame().await {
        match frame?.into_data() {
            Ok(chunk) => data.extend_from_slice(&chunk),
            Err(frame) => trailers = frame.into_trailers().ok(),
        }
    }
    Ok((data, trailers))
}

/// Returns a header map with these names and values.
pub fn fields(lines: &[(&'static str, &str)]) -> HeaderMap {
    lines.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

/// Returns a body of unknown length with these frames.
pub fn frames(
    frames: Vec<Result<Frame<Bytes>, std::io::Error>>,
) -> impl Body<Data = Bytes, Error = std::io::Error> + Send + 'static {
    let (sender, receiver) = tokio::sync::mpsc::channel(frames.len().max(1));
    for frame in frames {
        sender.try_send(frame).unwrap();
    }
    ChannelBody(receiver)
}

/// Sends `request` unchanged, and returns everything that is received until the connection is closed.
pub async fn raw(address: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    // The server may reset the connection after its response.
    let _ = stream.read_to_end(&mut answer).await;
    String::from_utf8_lossy(&answer).into_owned()
}
