//! The interface between a run and the fleet that it controls and observes, in memory or with real
//! processes.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use graticule_geo::Country;
use graticule_gossip_core::View;
use graticule_node_api as api;
use graticule_node_mesh::mesh::Condition;
use graticule_node_policy::policy::Policy;
use graticule_node_runtime::world::World;
use http::Request;
use http_body_util::Full;
use rustls::ClientConfig;

use crate::fleet::issuer::Issuer;
use crate::fleet::{Answer, ExportedRecord, ReceivedRequest, TenantPlan};
use crate::network::link::QueueCounts;
use crate::outcome;
use crate::scenario::{BackendFault, GeoFault};
use crate::{Link, NatFault};

/// A fleet in some environment. Nodes are identified by name; unknown names result in errors.
#[async_trait(?Send)]
pub(crate) trait Driver {
    /// Returns the kind of environment.
    fn world(&self) -> outcome::World;

    /// Returns how much longer operations may take here because the machine is busy.
    fn delay_max(&self) -> Duration;

    /// Returns how the nearby client with this number, located in `country` or in no known country, connects to a node.
    fn client(&self, edge: &str, country: Option<Country>, client: u8) -> io::Result<Client>;

    /// Returns whether a node's readiness check fails, as a load balancer in front of it would see.
    fn is_unready(&self, node: &str) -> bool;

    /// Returns the requests that all backends have received, in order, starting at `position`.
    fn received_from(&self, position: usize) -> Vec<ReceivedRequest>;

    /// Returns the bytes of request bodies that all backends have received, by the name of their load.
    fn uploaded_bytes(&self) -> BTreeMap<String, u64>;

    /// Returns the counts of the queues of links so far, by numbers that identify sender and receiver.
    fn queue_counts(&self) -> BTreeMap<[u64; 2], QueueCounts>;

    /// Returns the complete lines that a node has written to its access log since the last call.
    fn take_access_log(&self, node: &str) -> Vec<u8>;

    /// Returns the spans and log records that the collector has received since the last call, if there is one.
    fn take_exported(&self) -> Vec<ExportedRecord> {
        Vec::new()
    }

    /// Returns the conditions that a node assigns to its peers, or `None` if it is down. The result is
    /// another [`Rc`] if they may have changed.
    fn peer_conditions(&self, node: &str) -> Option<Rc<PeerConditions>>;

    /// Returns the detours of a node; none if it is down.
    fn detours(&self, node: &str) -> Detours;

    /// Returns a node's gossip view, as another [`Arc`] if it may have changed. Returns `None` if the
    /// node is down, or if the environment cannot observe the view continuously.
    fn gossip_view(&self, node: &str) -> Option<Arc<View>>;

    /// Requests the list of nodes that a node knows.
    async fn view(&self, node: &str) -> io::Result<Vec<api::Node>>;

    /// Returns excessive resource usage as pairs of node and description. Called when no client is
    /// waiting any more.
    fn growth(&self) -> Vec<(String, String)>;

    /// Kills a node without closing its connections. Its disk is kept.
    fn crash(&self, node: &str) -> io::Result<()>;

    /// Removes all files that a stopped node wrote and restores those that an operator created.
    fn lose_disk(&self, node: &str) -> io::Result<()>;

    /// Starts a node that is down, and returns when it listens.
    async fn start(&self, node: &str) -> io::Result<()>;

    /// Stops a node as an operator does for an upgrade.
    async fn stop(&self, node: &str) -> io::Result<()>;

    /// Stalls a node's process, or resumes it.
    fn stall(&self, node: &str, stalled: bool) -> io::Result<()>;

    /// Drains a node. Does nothing if it is down.
    async fn drain(&self, node: &str) -> io::Result<()>;

    /// Cancels the drain of a node. Returns false if it is too late because the node accepts no new
    /// requests.
    async fn undrain(&self, node: &str) -> io::Result<bool>;

    /// Has a node set or lift a cordon or a dial.
    async fn change_cordons(&self, node: &str, call: &api::client::Call<Vec<api::Drained>>)
    -> io::Result<()>;

    /// Waits until a draining node has ended, for whatever reason.
    async fn left(&self, node: &str);

    /// Sets the drift of a node's clock in parts per million.
    fn drift(&self, node: &str, ppm: i32) -> io::Result<()>;

    /// Makes a node's DNS name resolve to the addresses of other nodes, or to none.
    fn rename(&self, node: &str, to: &[String]) -> io::Result<()>;

    /// Replaces a node's geo database with a faulty one, or restores the valid one if `how` is `None`.
    fn put_geo(&self, node: &str, how: Option<GeoFault>) -> io::Result<()>;

    /// Replaces a tenant document on a node's disk.
    fn put_document(&self, node: &str, tenant: &TenantPlan, version: u64) -> io::Result<()>;

    /// Returns the documents that a node uses, or `None` if it is down or the environment cannot observe
    /// them.
    fn documents(&self, _node: &str) -> Option<Arc<Policy>> {
        None
    }

    /// Returns the host names whose private keys are on a node's disk.
    fn stored_keys(&self, _node: &str) -> Vec<String> {
        Vec::new()
    }

    /// Returns an issuer of tokens, or `None` if the environment has none of this name.
    fn issuer(&self, _name: &str) -> Option<&Issuer> {
        None
    }

    /// Sends a request to the admin API of a node.
    async fn ask_admin(&self, _node: &str, _request: Request<Full<Bytes>>) -> io::Result<Answer> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Starts a fault of the backends in some regions, for requests to `host` or for all requests. It
    /// lasts until [`Driver::end_backend_fault`] is called with the same `id`.
    fn start_backend_fault(&self, id: u64, regions: &[String], host: Option<String>, how: BackendFault);

    /// Ends a fault that [`Driver::start_backend_fault`] started.
    fn end_backend_fault(&self, id: u64);

    /// Applies a fault to the router of a region behind NAT.
    fn disturb_nat(&self, _region: &str, _fault: NatFault) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Returns the properties of the link from one node to another without faults.
    fn base_link(&self, from: &str, to: &str) -> Option<Link>;

    /// Changes the link from one node to another, in this direction only.
    fn change_link(&self, from: &str, to: &str, link: Link) -> io::Result<()>;
}

/// How a client connects to a node.
pub(crate) struct Client {
    /// The client's environment.
    pub(crate) world: World,
    /// The node's listener address.
    pub(crate) to: SocketAddr,
    /// The client's TLS configuration, if the listener serves HTTPS.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    /// The client address to send in a header, where connections do not have it as their source.
    pub(crate) forwarded_for: Option<IpAddr>,
}

/// The conditions that a node assigns to its peers, by name.
pub(crate) type PeerConditions = BTreeMap<String, Condition>;

/// The node in between, for each peer that is reached by a detour.
pub(crate) type Detours = BTreeMap<String, String>;
