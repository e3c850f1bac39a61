//! The mesh on the control runtime: tunnels to other nodes, with probes, gossip and admin calls.
//!
//! Two nodes have one control connection for each direction of dialling, and send probes over one of
//! them. [`Mesh::run`] maintains and serves tunnels, [`track`] derives the mesh state for routing, and
//! [`send_gossip`] sends gossip.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{Ipv6Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use graticule_gossip::Inbound;
use graticule_gossip_core::{NodeName, View};
use graticule_node_link::tunnel::{self, TunnelPurpose};
use graticule_node_mesh::detour::DialOnlyPeers;
use graticule_node_mesh::mesh::SMALL_FLEET_NODES_MAX;
use graticule_node_runtime::task::{self, Background};
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use graticule_node_tls::identity::refusal::PeerRefusal;
use graticule_node_tls::identity::{Identity, PeerIdentity};
use quinn::Endpoint;
use tokio::sync::{Notify, Semaphore, mpsc, watch};

use crate::cordons::CordonStore;
use crate::history::HistoryHandle;
use crate::members::MemberStore;
use crate::peer_calls::{CallRouter, Signature};

mod buckets;
mod clocks;
mod cordons;
mod detours;
mod feature_calls;
mod gossip;
mod greetings;
mod history;
mod leases;
mod link;
mod links;
mod load;
mod long_messages;
mod loss;
mod lost;
mod on_demand;
mod port_check;
mod probes;
mod quotas;
mod reachability;
mod roster;
mod seed;
mod streams;
mod targets;
mod tracking;
mod traffic;

pub use buckets::share_buckets;
pub use feature_calls::CallHandler;
pub use gossip::send_gossip;
pub(crate) use history::copy_records;
pub use links::{Link, Links, Role};
pub use load::measure;
pub use port_check::{PortReport, request_port_check, unreachable_ports};
pub use streams::send_calls;
pub use tracking::{Tracking, run as track};

/// Returns the calls that are about the tunnel on which they arrive. The mesh answers them itself.
pub fn tunnel_calls() -> [Signature; 3] {
    [
        Signature::of::<clocks::ReadClock>(),
        Signature::of::<port_check::DialBack>(),
        Signature::of::<reachability::Knock>(),
    ]
}

/// The settings of the mesh from the node's configuration.
#[derive(Debug)]
pub struct MeshSettings {
    /// The nodes through which this node joins the mesh.
    pub seeds: Vec<Seed>,
    /// Addresses at which to dial peers instead of those that they announce.
    pub dial: BTreeMap<NodeName, SocketAddr>,
    /// Maximum number of peers in one region that this node keeps tunnels to.
    pub tunnels_per_region_max: usize,
    /// Whether all peers count as used, as on a name server, which sends clients to them.
    pub uses_all_peers: bool,
    /// Returns the members that have a role in a feature, to which there are tunnels beyond that maximum.
    pub leaders: fn(&View) -> Vec<NodeName>,
}

/// A node through which this node joins the mesh, of which only the address is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seed {
    /// `host:port` of its control endpoint.
    pub host_and_port: String,
    /// The address that represents it in gossip until its own is known. It is never sent.
    pub alias: SocketAddr,
}

impl Seed {
    /// Creates the seed with the index `at`, which determines its alias.
    pub fn new(at: u16, host_and_port: String) -> Self {
        // The discard prefix of RFC 6666, so that no node can have this address.
        let alias = Ipv6Addr::new(0x0100, 0, 0, 0, 0, 0, 0, at);
        Self { host_and_port, alias: SocketAddr::from((alias, 1)) }
    }
}

/// The mesh of one node. It belongs to the control runtime.
#[derive(Debug)]
pub struct Mesh {
    world: World,
    shared: Arc<NodeState>,
    identity: Identity,
    endpoint: Endpoint,
    settings: MeshSettings,
    links: Links,
    tracking: Rc<Tracking>,
    view: watch::Receiver<Arc<View>>,
    gossip_in: mpsc::Sender<Inbound>,
    gossip_contacts: mpsc::Sender<SocketAddr>,
    members: Arc<MemberStore>,
    admin: CallRouter,
    cordons: Arc<CordonStore>,
    history: Option<HistoryHandle>,
    port_checks: Semaphore,
    /// Peers take turns at pages of earlier texts, each of which needs several times its size in memory.
    text_pages: Semaphore,
    on_demand: on_demand::OnDemandTunnels,
    announcements: history::Announcements,
    clocks: clocks::Clocks,
    dial_only: RefCell<DialOnlyPeers>,
    /// Notified when `dial_only` has changed, and with it perhaps the address of a target.
    readdressed: Notify,
    /// Notified when this node becomes dial-only, or ceases to be.
    turned_dial_only: Notify,
    knocks: Cell<reachability::Knocks>,
    handlers: RefCell<Vec<Rc<dyn CallHandler>>>,
    buckets: buckets::BucketExchange,
    pub(crate) quotas: quotas::QuotaBooks,
}

/// The arguments of [`Mesh::new`] other than its settings.
#[derive(Debug)]
pub struct MeshParts {
    /// Access to the network, the clock and files.
    pub world: World,
    /// The state that all runtimes of the node share.
    pub shared: Arc<NodeState>,
    /// The node's certificate.
    pub identity: Identity,
    /// The control endpoint.
    pub endpoint: Endpoint,
    /// The observed state of peers.
    pub tracking: Rc<Tracking>,
    /// The members of the mesh, including lost ones.
    pub view: watch::Receiver<Arc<View>>,
    /// The queue for received gossip messages.
    pub gossip_in: mpsc::Sender<Inbound>,
    /// The queue for addresses that gossip should contact.
    pub gossip_contacts: mpsc::Sender<SocketAddr>,
    pub members: Arc<MemberStore>,
    /// The handler for admin calls of other nodes.
    pub admin: CallRouter,
    pub cordons: Arc<CordonStore>,
    /// The history of the fleet's documents, if this node takes part in it.
    pub history: Option<HistoryHandle>,
    /// The thread that goes through all buckets of rate limits.
    pub background: Arc<Background>,
}

impl Mesh {
    /// Creates the mesh without connecting to other nodes.
    pub fn new(parts: MeshParts, settings: MeshSettings) -> Rc<Self> {
        let MeshParts {
            world,
            shared,
            identity,
            endpoint,
            tracking,
            view,
            gossip_in,
            gossip_contacts,
            members,
            admin,
            cordons,
            history,
            background,
        } = parts;
        let links = Links::new(shared.snapshot().here.node.clone());
        Rc::new(Self {
            clocks: clocks::Clocks::new(&*world.clock),
            world,
            shared,
            identity,
            endpoint,
            settings,
            links,
            tracking,
            view,
            gossip_in,
            gossip_contacts,
            members,
            admin,
            cordons,
            history,
            port_checks: Semaphore::new(port_check::PORT_CHECKS_MAX),
            text_pages: Semaphore::new(1),
            on_demand: on_demand::OnDemandTunnels::default(),
            announcements: history::Announcements::default(),
            dial_only: RefCell::default(),
            readdressed: Notify::new(),
            turned_dial_only: Notify::new(),
            knocks: Cell::default(),
            handlers: RefCell::default(),
            buckets: buckets::BucketExchange::new(background),
            quotas: quotas::QuotaBooks::default(),
        })
    }

    /// Returns the state that all runtimes of the node share.
    pub fn shared(&self) -> &NodeState {
        &self.shared
    }

    /// Returns whether this node takes part in a history.
    pub fn has_history(&self) -> bool {
        self.history.is_some()
    }

    pub(crate) fn history(&self) -> Option<&HistoryHandle> {
        self.history.as_ref()
    }

    /// Returns the voters of the history.
    pub(crate) fn voters(&self) -> Vec<NodeName> {
        self.history.as_ref().map_or_default(|history| history.state().voters())
    }

    /// Returns the members of the mesh, including lost ones.
    pub fn view(&self) -> Arc<View> {
        Arc::clone(&self.view.borrow())
    }

    pub fn links(&self) -> &Links {
        &self.links
    }

    /// Accepts control tunnels, and maintains those to seeds and targets, until the future is dropped.
    pub async fn run(self: Rc<Self>) {
        let accepting = {
            let admitting = Rc::clone(&self);
            let serving = Rc::clone(&self);
            tunnel::accept(
                self.endpoint.clone(),
                None,
                move |peer| admitting.admit(peer),
                move |connection, peer| Rc::clone(&serving).serve_link(connection, peer, Role::Accepted),
            )
        };
        let _searching = task::spawn("lost members", Rc::clone(&self).search_lost_members());
        let _resuming = task::spawn("gossip contacts", Rc::clone(&self).resume_gossip());
        let _comparing = task::spawn("rosters", Rc::clone(&self).compare_rosters());
        let _ramping = task::spawn("dials", Arc::clone(&self.cordons).follow_ramps());
        let resolving = Arc::clone(&self.cordons).resolve_conflicts(self.view.clone());
        let _resolving = task::spawn("conflicting cordons", resolving);
        tokio::join!(
            accepting,
            Rc::clone(&self).keep_seeds(),
            Rc::clone(&self).keep_targets(),
            self.keep_time(),
            self.keep_detours(),
            self.keep_reachability(),
            self.greet_peers()
        );
    }

    /// Returns whether the fleet has so many members that a node must save on what it sends to each peer.
    fn is_large(&self) -> bool {
        self.view.borrow().members.len() > SMALL_FLEET_NODES_MAX
    }

    /// Returns the purpose of a control tunnel that is dialled now.
    fn purpose(&self) -> TunnelPurpose {
        if self.is_large() { TunnelPurpose::QuietControl } else { TunnelPurpose::Control }
    }

    /// Returns an error with the reason if there must be no tunnel with `peer`.
    fn admit(&self, peer: &PeerIdentity) -> Result<(), PeerRefusal> {
        let snapshot = self.shared.snapshot();
        tunnel::admit(&snapshot.policy.fleet, &snapshot.here.node, peer, self.world.clock.wall())
    }
}
