//! A fleet of real processes, with its relays, backends and files.

use std::cell::{Cell, RefCell};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use graticule_local_fleet::wan::Relays;
use graticule_local_fleet::{self as local_fleet, Node, Process, Settings, ports};
use graticule_node_api::client;
use graticule_node_runtime::world::World;
use tempfile::TempDir;
use tokio::time::{Instant, sleep, timeout};

use super::network::LiveNetwork;
use super::whole_lines::WholeLines;
use super::{Programs, files, janitor};
use crate::fleet::backend::{self, Journal, Site};
use crate::fleet::{FleetPlan, MESH, TenantPlan, absent};
use crate::random::{Purpose, generator};
use crate::run::driver::{Detours, PeerConditions};

/// A running fleet. On drop, the processes end first, then the network stops, then the files are
/// removed.
pub(super) struct LiveFleet {
    pub(super) nodes: Vec<LiveNode>,
    pub(super) plan: FleetPlan,
    pub(super) journal: Journal,
    pub(super) network: LiveNetwork,
    programs: Programs,
    backends: Vec<LiveBackend>,
    _relays: Relays,
    _directory: TempDir,
    _janitor: Process,
}

/// A running backend.
struct LiveBackend {
    region: String,
    address: SocketAddr,
    _running: crate::Process,
}

/// A node, which may be down.
pub(super) struct LiveNode {
    pub(super) local: Node,
    /// Whether the current process has responded to a request.
    pub(super) has_started: Cell<bool>,
    /// Whether the node was told to drain, so that the end of its process is expected.
    pub(super) leaves: Cell<bool>,
    /// The conditions of its peers when the node was last queried.
    pub(super) peer_conditions: RefCell<Option<Rc<PeerConditions>>>,
    /// Its detours at that time.
    pub(super) detours: RefCell<Detours>,
    /// Whether its readiness check failed when the node was last queried.
    pub(super) is_unready: Cell<bool>,
    /// The position up to which the access log has been read.
    pub(super) access_log: RefCell<WholeLines>,
    /// Resident memory when all nodes were connected, in bytes.
    pub(super) resident_at_first: Cell<u64>,
}

impl LiveFleet {
    /// Prepares everything except the nodes' processes. Random numbers depend on the seed; times count
    /// from `origin`.
    pub(super) async fn prepare(
        plan: &FleetPlan,
        seed: u64,
        origin: Instant,
        programs: Programs,
    ) -> io::Result<Self> {
        let directory = tempfile::Builder::new().prefix(janitor::PREFIX).tempdir()?;
        let janitor = janitor::start(&programs.own, directory.path())?;
        let nodes = nodes(plan, directory.path())?;
        let network = LiveNetwork::new(plan, seed);
        let relays = prepare_nodes(plan, directory.path(), &nodes, &network).await?;
        let journal = Journal::default();
        let backends = start_backends(plan, &journal, seed, origin)?;
        let fleet = Self {
            nodes: nodes.into_iter().map(LiveNode::new).collect(),
            plan: plan.clone(),
            journal,
            network,
            programs,
            backends,
            _relays: relays,
            _directory: directory,
            _janitor: janitor,
        };
        fleet.write_documents()?;
        Ok(fleet)
    }

    fn write_documents(&self) -> io::Result<()> {
        for node in &self.nodes {
            files::write_documents(
                &node.local.home,
                &self.plan.document_with(|region| self.backend_addresses(region)),
            )?;
            self.restore_documents(node)?;
        }
        Ok(())
    }

    /// Starts all nodes and waits until they are connected to each other.
    pub(super) async fn start_all(&self) -> io::Result<()> {
        self.nodes.iter().try_for_each(|node| self.launch(node))?;
        local_fleet::until_connected(self.nodes.iter().map(|node| &node.local), CONNECT_TIME_MAX).await?;
        self.nodes.iter().for_each(|node| node.has_started.set(true));
        Ok(())
    }

    /// Starts a node and waits until it responds.
    pub(super) async fn start(&self, name: &str) -> io::Result<()> {
        let node = self.node(name)?;
        self.launch(node)?;
        let responding = async {
            while node.local.call(&client::health()).await.is_err() {
                node.local.check()?;
                if !node.local.is_running() {
                    return Err(io::Error::other(format!("node {name} was killed while it started")));
                }
                sleep(LOOK_INTERVAL).await;
            }
            Ok(())
        };
        let started = timeout(START_TIME_MAX, responding).await.unwrap_or_else(|_| {
            let message = format!("node {name} did not respond within {START_TIME_MAX:?}");
            Err(io::Error::new(io::ErrorKind::TimedOut, message))
        });
        node.has_started.set(started.is_ok());
        started.inspect_err(|_| node.local.kill())
    }

    fn launch(&self, node: &LiveNode) -> io::Result<()> {
        node.has_started.set(false);
        node.leaves.set(false);
        let mut command = Command::new(&self.programs.own);
        command.args(["child", "--parent", &std::process::id().to_string(), "--"]).arg(&self.programs.node);
        node.local.start(command.args(node.local.arguments()))
    }

    /// Replaces all tenant documents of a node by their first versions.
    pub(super) fn restore_documents(&self, node: &LiveNode) -> io::Result<()> {
        let mut tenants = self.plan.tenants.iter();
        tenants.try_for_each(|tenant| self.put_document(node, tenant, 1))
    }

    /// Replaces a tenant document of a node.
    pub(super) fn put_document(&self, node: &LiveNode, tenant: &TenantPlan, version: u64) -> io::Result<()> {
        let document = tenant.document(version, |region| self.backend_addresses(region));
        files::replace_document(&node.local.home, &tenant.id, &document)
    }

    fn backend_addresses(&self, region: &str) -> Vec<SocketAddr> {
        let there = self.backends.iter().filter(|backend| backend.region == region);
        there.map(|backend| backend.address).collect()
    }

    /// Returns a node by name, or an error if there is none.
    pub(super) fn node(&self, name: &str) -> io::Result<&LiveNode> {
        Ok(&self.nodes[self.position(name)?])
    }

    /// Returns a node's position in the fleet.
    pub(super) fn position(&self, name: &str) -> io::Result<usize> {
        self.nodes.iter().position(|node| node.local.name == name).ok_or_else(|| absent("node", name))
    }
}

impl LiveNode {
    fn new(local: Node) -> Self {
        Self {
            local,
            has_started: Cell::default(),
            leaves: Cell::default(),
            peer_conditions: RefCell::default(),
            detours: RefCell::default(),
            is_unready: Cell::default(),
            access_log: RefCell::default(),
            resident_at_first: Cell::default(),
        }
    }

    /// Returns the resident memory in bytes, or zero if the node is down.
    pub(super) fn resident_bytes(&self) -> u64 {
        self.local.pid().and_then(local_fleet::resident_bytes).unwrap_or_default()
    }
}

/// Writes the identities and configurations of the nodes, and starts the relays between them.
async fn prepare_nodes(
    plan: &FleetPlan,
    directory: &Path,
    nodes: &[Node],
    network: &LiveNetwork,
) -> io::Result<Relays> {
    let settings = Settings {
        mesh: MESH,
        documents: files::DOCUMENTS,
        certificates: None,
        tables: &files::tables(plan.requests_in_flight_max),
    };
    let link = |from, to| Some(network.conditions(from, to));
    local_fleet::prepare(&directory.join("ca"), nodes, &settings, link).await
}

/// Starts all backends. Times count from `origin`.
fn start_backends(
    plan: &FleetPlan,
    journal: &Journal,
    seed: u64,
    origin: Instant,
) -> io::Result<Vec<LiveBackend>> {
    let mut backends = Vec::new();
    let all =
        plan.regions.iter().flat_map(|region| (1..=region.backends).map(move |number| (region, number)));
    for (at, (region, number)) in (0..).zip(all) {
        let site = Site {
            tls: None,
            name: format!("{}-backend-{number}", region.name),
            world: World::system(),
            address: (Ipv4Addr::LOCALHOST, ports::reserve_ports(1)?).into(),
            origin,
            random: generator(seed, Purpose::Backend, &[at]),
        };
        let region_name = region.name.clone();
        let address = site.address;
        let running = backend::start(site, region, number, journal)?;
        backends.push(LiveBackend { region: region_name, address, _running: running });
    }
    Ok(backends)
}

fn nodes(plan: &FleetPlan, directory: &Path) -> io::Result<Vec<Node>> {
    let names = plan.regions.iter().flat_map(|region| region.node_names().map(move |name| (region, name)));
    let node = |(region, name): (&crate::fleet::RegionPlan, String)| {
        let mut node = Node::new(&name, &region.name, directory.join(&name))?;
        // Scenarios stop any nodes, and the others must still find each other when they start.
        node.is_seed = true;
        Ok(node)
    };
    names.map(node).collect()
}

/// How long the nodes of a fleet without faults may take to connect to each other, on a busy machine.
const CONNECT_TIME_MAX: Duration = Duration::from_secs(90);
const START_TIME_MAX: Duration = Duration::from_secs(30);
const LOOK_INTERVAL: Duration = Duration::from_millis(50);
