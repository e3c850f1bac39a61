//! The JSON types of the admin API. Times are in milliseconds, distances in kilometres.

use std::net::SocketAddr;

use graticule_gossip_core::{NodeName, RegionName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The response to `GET /v1/health`, which succeeds whenever the process is running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// The name of the called node.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// The region in the node's certificate.
    #[schemars(with = "String")]
    pub region: RegionName,
    /// The version of the node's software.
    pub software: String,
}

/// The query of `GET /v1/ready`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ReadyQuery {
    /// A reason that does not count. Rolling restarts exclude `cordoned`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude: Option<String>,
}

/// The response to `GET /v1/ready`: whether load balancers should send requests to the node. The status
/// is 200 if so, otherwise 503.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Ready {
    /// Whether the node should receive requests.
    pub ready: bool,
    /// The reasons if it should not.
    pub reasons: Vec<String>,
}

/// An element of `GET /v1/nodes`: a node of the mesh, as seen by the called node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[expect(clippy::struct_excessive_bools, reason = "the fields of a JSON object")]
pub struct Node {
    /// The name of the node.
    #[schemars(with = "String")]
    pub name: NodeName,
    /// The region of the node.
    #[schemars(with = "String")]
    pub region: RegionName,
    /// `alive`, `draining`, `left` (it announced that it was leaving and does not respond any more) or
    /// `dead` (it does not respond).
    #[serde(default)]
    pub state: String,
    /// Whether gossip considers the node alive.
    pub alive: bool,
    /// Whether this is the called node.
    pub this: bool,
    /// Whether the node is being drained.
    pub draining: bool,
    /// Whether the node is cordoned, by its name or with its region.
    #[serde(default)]
    pub cordoned: bool,
    /// A number that increases with every start of the node.
    pub generation: u64,
    /// The address for clients over HTTP. Only set for the called node.
    #[schemars(with = "Option<String>")]
    pub http: Option<SocketAddr>,
    /// The address for clients over TLS. Only set for the called node, and only if it has one.
    #[schemars(with = "Option<String>")]
    pub https: Option<SocketAddr>,
    /// The UDP address for clients over HTTP/3. Only set for the called node, and only if it has one.
    #[serde(default)]
    #[schemars(with = "Option<String>")]
    pub http3: Option<SocketAddr>,
    /// The address and UDP port of the control endpoint.
    #[schemars(with = "String")]
    pub mesh: SocketAddr,
    /// Whether other nodes cannot dial that address, and reach the node only along its outgoing connections.
    #[serde(default)]
    pub dial_only: bool,
    /// The number of workers.
    pub workers: u16,
    /// The version of the node's software.
    pub software: String,
    /// The version of the active fleet document.
    pub fleet_version: u64,
    /// The digest of the active documents in hexadecimal digits.
    pub policy_digest: String,
    /// The number of documents on the node's disk that were rejected. Their last valid versions stay in
    /// use.
    #[serde(default)]
    pub documents_refused: u32,
    /// The file names of the first 16 rejected documents.
    #[serde(default)]
    pub refused: Vec<String>,
}

/// An element of `GET /v1/regions`: a region as seen by the called node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Region {
    /// The name of the region.
    #[schemars(with = "String")]
    pub name: RegionName,
    /// The country whose law applies in the region.
    pub country: String,
    /// The labels of the region.
    pub labels: Vec<String>,
    /// The latitude in degrees north.
    pub latitude: f64,
    /// The longitude in degrees east.
    pub longitude: f64,
    /// The great-circle distance from the called node's region in kilometres.
    pub distance_km: f64,
    /// The cost of routing requests to the region, in milliseconds.
    pub cost_ms: f64,
    /// The mean load of the region's live nodes: 0 is idle, 1 is at the limit.
    pub load: f32,
    /// Whether this is the region of the called node.
    pub this: bool,
    /// The number of peers in the region that can receive requests.
    pub peers_usable: usize,
    /// The number of peers in the region to which the called node has or needs tunnels.
    pub peers: usize,
    /// The number of tenants that have pools in the region but no usable backend there. For other
    /// regions, at most 500 are counted.
    #[serde(default)]
    pub tenants_down: usize,
    /// Whether the region is cordoned as a whole.
    #[serde(default)]
    pub cordoned: bool,
}

/// An element of `GET /v1/tenants`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tenant {
    /// The tenant's id.
    pub id: String,
    /// What distinguishes it from earlier tenants with this id; absent for the first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub life: Option<String>,
    /// The version of the tenant's document.
    pub version: u64,
    /// Whether a newer document was rejected and this one stays in use; `/v1/reloads` contains the
    /// reason.
    #[serde(default)]
    pub kept: bool,
    /// The tenant's plan; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<String>,
    /// Whether all its requests are refused; absent if they are not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
    /// The claims by which requests are assigned to the tenant, one string for each.
    pub claims: Vec<String>,
    /// The regions where the tenant may be served, one list for each tier.
    #[schemars(with = "Vec<Vec<String>>")]
    pub tiers: Vec<Vec<RegionName>>,
    /// Which nodes may receive the tenant's requests: `any`, `encrypted` or `allowed`.
    pub receive: String,
    /// The regions in which the tenant has a pool.
    #[schemars(with = "Vec<String>")]
    pub pools: Vec<RegionName>,
    /// The name of the pool that it shares with other tenants; absent if it has its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_pool: Option<String>,
    /// Where its writes go now; absent if it has no primary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<PlacementResource>,
}

/// Where the writes of a tenant go.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlacementResource {
    /// The tenant's id.
    pub tenant: String,
    /// The primary region.
    pub region: String,
    /// The named pool that is its cell, if it has one.
    pub pool: Option<String>,
    /// The number of its moves. Backends get it in `x-graticule-epoch`.
    pub epoch: u64,
    /// `open`; `draining` while writes in flight finish; `held`; `expired` if writes have resumed after a hold ran out; or
    /// `fenced` if the called node holds them because it is cut off.
    pub state: String,
    /// For how many seconds the called node has seen its writes wait. Missing while they pass, in the first second, and
    /// in the response to a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_for_s: Option<u64>,
}

/// An element of `GET /v1/reloads`: files that the called node reloads while it is running.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reload {
    /// `configuration`, `documents`, `identity` (the node's certificate), `certificates` (for clients)
    /// or `geo`; also `provider-keys` while a key file of a provider is unusable.
    pub what: String,
    /// Whether the current version of the files is in use. If not, the previous version stays in use,
    /// but a node that is started with these files may fail to start.
    pub successful: bool,
    /// The time in milliseconds since the files were rejected; none if they are in use.
    pub refused_for_ms: Option<u64>,
    /// The errors in the files, at most 20 lines.
    pub errors: Vec<String>,
    /// Tenants whose last valid document stays in use.
    pub kept: Vec<String>,
    /// Tenants that are not served because they never had a valid document.
    pub absent: Vec<String>,
}

impl Reload {
    /// The value of `what` for the key files of providers.
    pub const PROVIDER_KEYS: &str = "provider-keys";
}

/// An element of `GET /v1/pools`: a tenant's backends in the called node's region, under one name.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Pool {
    /// The tenant's id, or `(shared)` for a pool that tenants share.
    pub tenant: String,
    /// The name of the pool; none for the tenant's pool without a name.
    pub name: Option<String>,
    /// Whether ejections are ignored because too few backends are left.
    pub panic: bool,
    /// The number of the called node's requests in progress at the pool.
    pub requests: u32,
    /// The maximum number of requests in progress.
    pub requests_max: u32,
    /// The number of requests that wait for a new connection.
    pub connecting: u32,
    /// The maximum number of requests that may wait for a new connection.
    pub connecting_max: u32,
    /// The backends of the pool.
    pub backends: Vec<PoolBackend>,
    /// The limit and the queues, if tenants share the pool.
    #[serde(default)]
    pub sharing: Option<crate::PoolSharing>,
    /// The DNS names and services that its backends come from.
    #[serde(default)]
    pub sources: Vec<crate::PoolSource>,
    /// The number of requests that wait for its first backend.
    #[serde(default)]
    pub waiting: u32,
    /// Whether it has `wait_for_backends`, and its registries list no backend.
    #[serde(default)]
    pub scaled_to_zero: bool,
}

/// A backend of a pool.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PoolBackend {
    /// The address of the backend.
    #[schemars(with = "String")]
    pub address: SocketAddr,
    /// The weight of the backend, relative to the others.
    pub weight: u32,
    /// Whether the backend receives requests.
    pub healthy: bool,
    /// `usable`, `failed` (its health check fails), `unchecked` (it is new and has not been checked),
    /// `standby` (backends with a lower SRV priority are usable, so it gets only retries),
    /// `ejected` (requests to it failed) or `refused` (the node does not connect to this address).
    pub condition: String,
    /// The remaining time of the ejection in milliseconds, if the backend is ejected.
    pub ejected_for_ms: Option<u64>,
    /// The number of failed requests since the last successful one.
    pub failures: u32,
    /// Whether several requests in a row have failed, and nothing has shown since that it works; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub failing: bool,
    /// The reason for the last failure, or for the refusal.
    pub last_failure: Option<String>,
    /// The latest requests of the called node; absent if there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traffic: Option<crate::BackendTraffic>,
}

impl PoolBackend {
    /// Returns whether the backend has begun a response in its last failure.
    pub fn has_responded(&self) -> bool {
        self.last_failed_status().is_some()
            || self.last_failure.as_deref() == Some("response body breaks off")
    }

    /// Returns the status with which the backend has responded, if that was its last failure.
    pub fn last_failed_status(&self) -> Option<u16> {
        // Every release writes such a failure as `status 503`.
        self.last_failure.as_ref()?.strip_prefix("status ")?.parse().ok()
    }
}

/// An element of `GET /v1/tunnels`: a peer to which the called node maintains a control tunnel.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Tunnel {
    /// The name of the peer.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// The region of the peer.
    #[schemars(with = "String")]
    pub region: RegionName,
    /// The address to which the tunnel is opened. For a dial-only peer, it is its present public one if that is known.
    #[schemars(with = "String")]
    pub address: SocketAddr,
    /// Whether the peer is reached only along its outgoing connections. Absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dial_only: bool,
    /// `usable`, `suspect`, `draining` or `unreachable`.
    pub condition: String,
    /// The reason if there is no tunnel.
    pub reason: Option<String>,
    /// Whether the peer has not responded to the last attempt to open a tunnel. Absent if there is a tunnel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub silent: Option<bool>,
    /// The shortest round-trip time of the last 10 s, in milliseconds.
    pub rtt_ms: Option<f64>,
    /// The share of lost packets on the way to the peer: 0 is none, 1 is all. None if it is not known.
    #[serde(default)]
    pub loss: Option<f64>,
    /// The load that the peer reports.
    pub load: f32,
    /// The requests and responses that the node has sent to the peer in the last 2 s. None if there were hardly any.
    #[serde(default)]
    pub traffic: Option<TunnelTraffic>,
    /// The largest UDP payload that all request tunnels to the peer send. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub packet_bytes: Option<u16>,
    /// The UDP ports of a usable peer's workers that this node dials, and has no tunnel to. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unreachable_ports: Vec<u16>,
    /// How many workers of this node have no tunnel to a usable peer at any port. Absent if all use their usual ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workers_without_tunnel: Option<u16>,
    /// The node through which the tunnels take a detour. Absent if they are direct.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub via: Option<NodeName>,
    /// What is wrong with the direct path: `broken`, `slow`, `lossy`, or `dial-only` if two such nodes have none.
    /// Absent without a detour.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detour_cause: Option<String>,
}

impl Tunnel {
    /// Returns whether the peer does not respond at all.
    pub fn is_silent(&self) -> bool {
        self.silent == Some(true)
    }

    /// Returns whether the tunnels take a detour because of a fault. Between two dial-only nodes, a detour is normal.
    pub fn avoids_fault(&self) -> bool {
        self.via.is_some() && self.detour_cause.as_deref() != Some("dial-only")
    }

    /// Describes an unusual path for people: `via ap-1; the direct path is broken`, or `dials out only, from ADDRESS`.
    pub fn detour_shown(&self) -> Option<String> {
        match &self.via {
            Some(via) if self.avoids_fault() => {
                Some(format!("via {via}; the direct path is {}", self.detour_cause.as_ref()?))
            }
            Some(via) => Some(format!("dials out only; via {via}")),
            None => self.dial_only.then(|| format!("dials out only, from {}", self.address)),
        }
    }
}

/// What a node sends to a peer through the tunnels of its workers. Figures have two significant digits.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TunnelTraffic {
    /// The bytes per second that the peer has acknowledged.
    pub bytes_per_second: f64,
    /// The share that was lost and sent again: 0 is none, 1 is all.
    pub loss: f64,
    /// What limits the rate: `demand`, `receiver`, `bandwidth` or `loss`.
    pub limit: String,
}

/// The data of an event of `GET /v1/events`: a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Change {
    /// The kind of the subject: `ready`, `documents`, `node`, `peer`, `detour`, `backend` or `primary`. It is also
    /// the name of the event.
    pub topic: String,
    /// The subject that has changed. A backend is written as `TENANT/POOL/ADDRESS`.
    pub subject: String,
    /// The previous state; none if the subject is new.
    pub was: Option<String>,
    /// The current state; none if the subject was removed.
    pub is: Option<String>,
}

/// An error response (RFC 9457).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Problem {
    /// A URN that names the kind of error.
    pub r#type: String,
    /// A short description of the kind of error.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// A description of this error, and what to do.
    pub detail: String,
}

impl Problem {
    /// The type of the response to a path that the node does not have.
    pub const UNKNOWN_PATH: &str = "urn:graticule:admin:unknown-path";
}
