//! The state of peers and regions as measured by this node, and the preferences between regions that
//! follow from it.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::{Moment, PeerId};
use graticule_node_base::RegionIndex;

use crate::detour::Detour;

mod backoff;
mod cost;
mod exceptions;
mod load;
mod peer;
mod ports;
mod preference;
mod probe;
mod probing;
mod reachability;
mod rendezvous;
mod rtt;
mod selection;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod timeouts;
mod tracker;
mod traffic;

pub use backoff::DialBackoff;
pub use cost::{Cost, LOAD_HARD_LIMIT, LOAD_SOFT_LIMIT, rtt_by_distance};
pub use exceptions::{ExceptionSet, Exceptions, ExceptionsDigest, TenantLookup};
pub use load::Load;
pub use peer::Peer;
pub use ports::{PortChoice, greeted_endpoints, tunnel_numbers, worker_address};
pub use preference::{Preference, PreferenceMachine, RegionMetrics};
pub use probe::Probe;
pub use probing::{ProbedTunnel, Probing};
pub use reachability::{Inbound, Reachability};
pub use selection::{TUNNELS_PER_REGION_MAX, select};
pub use timeouts::{
    PROBE_INTERVAL_MAX, PROBE_INTERVAL_MIN, REST_INTERVAL, SUSPECT_WAIT_MAX, acceptance_timeout,
    probe_interval,
};
pub use tracker::{MeshEvent, PeerUse, SMALL_FLEET_NODES_MAX, Tracker};
pub use traffic::{Limit, Traffic, TrafficCounts};

/// The mesh as measured by this node. Part of a snapshot, which is replaced as a whole.
#[derive(Debug, Clone, Default)]
pub struct MeshState {
    /// Indexed by [`RegionIndex`] of the snapshot's policy. This node's own region has an entry, too,
    /// whose peers get only the requests that this node cannot take to a backend itself.
    pub regions: Vec<RegionState>,
    /// The preferred region of every pair.
    pub preference: Preference,
}

impl MeshState {
    /// Returns the state of `region`; `None` if this state belongs to another fleet document.
    #[inline]
    pub fn region(&self, region: RegionIndex) -> Option<&RegionState> {
        self.regions.get(region.position())
    }

    /// Returns which of two different regions is preferred for a request with this `random`: by the
    /// preference of the pair or, if it has none, by cost and then by index.
    pub fn prefer(&self, a: RegionIndex, b: RegionIndex, random: u32) -> RegionIndex {
        let by_cost = || {
            let cost = |region| self.region(region).map_or(Cost::MAX, |state| state.cost);
            if (cost(b), b) < (cost(a), a) { b } else { a }
        };
        self.preference.first(a, b, random).unwrap_or_else(by_cost)
    }
}

/// One region as seen from this node.
#[derive(Debug, Clone, PartialEq)]
pub struct RegionState {
    /// The cost of routing a request to the region.
    pub cost: Cost,
    /// Mean load of the usable nodes: 0 is idle, 1 is the limit.
    pub load: f32,
    /// The nodes that this node has or wants tunnels to, ordered by name.
    pub peers: Vec<PeerState>,
}

impl RegionState {
    /// Returns whether the load is at or above [`LOAD_HARD_LIMIT`].
    #[inline]
    pub fn is_overloaded(&self) -> bool {
        self.load >= LOAD_HARD_LIMIT
    }
}

/// The state of one peer, as used by routing decisions.
#[derive(Debug, Clone, PartialEq)]
pub struct PeerState {
    /// The peer's number in this process.
    pub id: PeerId,
    pub node: NodeName,
    /// Whether the peer can receive requests.
    pub condition: Condition,
    /// Tenants without a healthy backend at the peer: as it reports, and as it has refused in the last
    /// second.
    pub exceptions: Arc<ExceptionSet>,
    /// The load in the peer's last report; `None` before the first.
    pub load: Option<f32>,
    /// Lowest round-trip time of the last 10 s, or the last one measured; `None` before the first
    /// measurement.
    pub rtt: Option<Duration>,
    /// If the peer is suspect or has just lost its tunnel: until when requests that can go nowhere else wait for it to respond again.
    pub awaited_until: Option<Moment>,
    /// Whether the peer is probed rarely, or has not answered since that ended. It may have been dead for seconds.
    pub is_unconfirmed: bool,
    /// How long ago a use of the peer's region was last reported; zero in a small fleet, where none needs to be.
    pub unused_for: Duration,
}

impl PeerState {
    /// Returns whether a request of `tenant` can be sent to the peer.
    #[inline]
    pub fn can_serve(&self, tenant: &TenantLookup<'_>) -> bool {
        self.condition == Condition::Usable && !self.exceptions.contains(tenant)
    }
}

/// The status of the tunnel to a peer, for the admin API.
#[derive(Debug, Clone, PartialEq)]
pub struct TunnelStatus {
    /// The id of the peer in this process.
    pub id: PeerId,
    /// The name of the peer.
    pub node: NodeName,
    /// The region of the peer.
    pub region: RegionName,
    /// The address at which the peer is dialled, or the mapping of its control port.
    pub address: SocketAddr,
    /// Whether the peer can only dial out.
    pub is_dial_only: bool,
    /// Why there is no tunnel, if there is none.
    pub reason: Option<String>,
    /// Whether the peer has not responded to the last attempt to open a tunnel.
    pub is_silent: bool,
    /// The lowest round trip of the last 10 s.
    pub rtt: Option<Duration>,
    /// The recent packet loss, from 0 for none to 1 for all packets.
    pub loss: Option<f32>,
    /// What the request tunnels have recently sent to the peer; `None` if they are idle.
    pub traffic: Option<Traffic>,
    /// The load that the peer reports.
    pub load: f32,
    /// The detour that all tunnels to the peer take; `None` if they are direct.
    pub detour: Option<Detour>,
}

/// Whether a peer can receive requests, ordered from usable to unreachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// The peer receives requests.
    Usable,
    /// The peer has not responded in time.
    Suspect,
    /// The peer is draining.
    Draining,
    /// There is no tunnel to the peer.
    Unreachable,
}

/// The status that a node reports with every probe.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Report {
    /// max(CPU, requests in flight / limit), averaged over a second; 0 to 1 and above.
    pub load: f32,
    /// Whether the node is draining.
    pub draining: bool,
    /// Version of the active fleet document.
    pub fleet_version: u64,
    /// Digest of the active documents.
    pub policy_digest: [u8; 32],
    /// Digest of the tenants without a healthy backend. The list itself is requested when the digest
    /// changes.
    pub exceptions: ExceptionsDigest,
}

#[cfg(test)]
mod tests;
