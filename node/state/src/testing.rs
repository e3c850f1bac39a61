//! Helpers for tests: snapshots, resolvers, bodies, and plain clients.

#![expect(clippy::unwrap_used, reason = "for the tests of this and other crates")]

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use graticule_geo::Locator;
use graticule_node_atomics::{Moment, PeerId};
use graticule_node_base::resolved::Resolved;
use graticule_node_mesh::mesh::{Condition, Cost, MeshState, PeerState, Preference, RegionState};
use graticule_node_policy::policy::Policy;
use graticule_node_routing::decide::{LocalNode, Snapshot};
use graticule_node_routing::pool::{self, Pools};
use graticule_node_runtime::world::Names;
use http::HeaderMap;
use http_body::{Body, Frame};
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::PeerTarget;

mod backend;

pub use backend::*;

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
        awaited_until: None,
        is_unconfirmed: false,
        unused_for: Duration::ZERO,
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
        dials: Arc::default(),
        placements: Arc::default(),
        weights: Arc::default(),
        feeds: Arc::default(),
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
