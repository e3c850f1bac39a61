//! A simulated fleet: nodes, backends and clients in several regions, each on its own host.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use graticule::identity::ca::Authority;
use graticule_geo::Country;
use graticule_gossip::EnvelopeStore;
use graticule_node_api as api;
use graticule_node_core::mesh::{Condition, TUNNELS_PER_REGION_MAX};
use http::{Request, header};
use http_body_util::Full;
use tokio::time::{Instant, sleep};

use crate::chance::{Purpose, generator};
use crate::scenario::{BackendFault, GeoFault};
use crate::{Host, Link, Process, Simulation};

pub(crate) mod backend;
pub(crate) mod client;
pub(crate) mod geo;
pub(crate) mod history;
pub(crate) mod issuer;
mod machine;

use crate::plan::{self, ACCESS_LOG, ADMIN_PORT, BACKEND_PORT, GEO, HOME, NodePlan, Role, tenant_path};
pub use crate::plan::{BudgetPlan, FleetPlan, IssuerPlan, RegionPlan, TenantPlan};
pub(crate) use crate::plan::{HTTP_PORT, MESH, MESH_PORT};
pub use backend::ReceivedRequest;
use backend::{Journal, Site};
pub use client::Answer;
use issuer::Issuer;
pub use machine::Machine;

/// A running fleet. Dropping it stops all its processes.
#[derive(Debug)]
pub struct Fleet {
    simulation: Simulation,
    plan: FleetPlan,
    machines: BTreeMap<String, Machine>,
    clients: BTreeMap<String, Host>,
    travellers: RefCell<BTreeMap<(String, Option<Country>), Host>>,
    handover: EnvelopeStore,
    journal: Journal,
    issuers: Vec<Issuer>,
    _backends: Vec<Process>,
}

impl Fleet {
    /// Creates every host of `plan` and starts backends and nodes. Returns when all nodes listen; they
    /// may not be connected to each other yet. Fails if the plan results in an invalid configuration.
    pub async fn start(simulation: &Simulation, plan: &FleetPlan) -> io::Result<Self> {
        let (handover, journal) = (EnvelopeStore::default(), Journal::default());
        let (mut clients, mut backends) = (BTreeMap::new(), Vec::new());
        for (number, region) in (1..).zip(&plan.regions) {
            let host = |role, kind: &str| {
                let name = format!("{}-{kind}", region.name);
                simulation.host(&name, region.coordinates, &[plan::address(number, role)])
            };
            clients.insert(region.name.clone(), host(Role::Client, "client")?);
            for backend in 1..=region.backends {
                let host = host(Role::Backend(backend), &format!("backend-{backend}"))?;
                let site = backend_site(simulation, &host);
                backends.push(backend::start(site, region, &journal)?);
            }
        }
        let issuers = issuer::start_all(simulation, plan)?;
        let mut machines = BTreeMap::new();
        for (node, host, image) in hosts(simulation, plan, &issuers)? {
            machines.insert(node.name, Machine::new(host, &node.region.name, image, &handover));
        }
        let (simulation, plan) = (simulation.clone(), plan.clone());
        let travellers = RefCell::default();
        let fleet = Self {
            simulation,
            plan,
            machines,
            clients,
            travellers,
            handover,
            journal,
            issuers,
            _backends: backends,
        };
        fleet.shape_ways();
        fleet.begin_history().await?;
        for machine in fleet.machines().filter(|machine| !machine.is_running()) {
            machine.start().await?;
        }
        Ok(fleet)
    }

    /// Applies the plan's jitter to every link between nodes.
    fn shape_ways(&self) {
        if self.plan.jitter.is_zero() {
            return;
        }
        for (from, to) in self.machines().flat_map(|from| self.machines().map(move |to| (from, to))) {
            if let Some(link) = self.base_link(from.name(), to.name()).filter(|_| from.name() != to.name()) {
                self.simulation.change_link(from.host(), to.host(), |shaped| *shaped = link);
            }
        }
    }

    /// Returns the properties of the link from one node to another without faults.
    pub(crate) fn base_link(&self, from: &str, to: &str) -> Option<Link> {
        self.plan.base_link(from, to)
    }

    /// Returns the machine of a node, or an error if there is no node with that name.
    pub fn machine(&self, node: &str) -> io::Result<&Machine> {
        self.machines.get(node).ok_or_else(|| absent("node", node))
    }

    /// Returns all machines, sorted by node name.
    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.machines.values()
    }

    /// Returns the host of a region's clients, or an error if there is no such region.
    pub fn client(&self, region: &str) -> io::Result<&Host> {
        self.clients.get(region).ok_or_else(|| absent("region", region))
    }

    /// Returns an issuer of tokens by name.
    pub(crate) fn issuer(&self, name: &str) -> Option<&Issuer> {
        self.issuers.iter().find(|issuer| issuer.name() == name)
    }

    /// Returns the plan that the fleet was started from.
    pub fn plan(&self) -> &FleetPlan {
        &self.plan
    }

    /// Returns the simulation that the fleet runs in.
    pub fn simulation(&self) -> &Simulation {
        &self.simulation
    }

    /// Returns the store through which the nodes exchange gossip messages.
    pub fn gossip(&self) -> &EnvelopeStore {
        &self.handover
    }

    /// Returns a client host near a region, with an address in `country`, or in no known country.
    pub(crate) fn client_in_country(&self, region: &str, country: Option<Country>) -> io::Result<Host> {
        let key = (region.to_owned(), country);
        if let Some(host) = self.travellers.borrow().get(&key) {
            return Ok(host.clone());
        }
        let mut regions = (1..).zip(&self.plan.regions);
        let (number, plan) =
            regions.find(|(_, plan)| plan.name == region).ok_or_else(|| absent("region", region))?;
        let name = format!("{region}-client-{}", country.as_ref().map_or("nowhere", Country::as_str));
        let host = self.simulation.host(&name, plan.coordinates, &[geo::address(country, number)])?;
        self.travellers.borrow_mut().insert(key, host.clone());
        Ok(host)
    }

    /// Starts a fault of the backends in some regions, for requests to `host` or for all requests. It
    /// lasts until [`Fleet::end_backend_fault`] is called with the same `id`.
    pub(crate) fn start_backend_fault(
        &self,
        id: u64,
        regions: &[String],
        host: Option<String>,
        how: BackendFault,
    ) {
        self.journal.begin(id, regions, host, how);
    }

    /// Ends a fault that [`Fleet::start_backend_fault`] started.
    pub(crate) fn end_backend_fault(&self, id: u64) {
        self.journal.end(id);
    }

    /// Replaces a tenant document on a node's disk.
    pub(crate) fn put_document(&self, node: &str, tenant: &TenantPlan, version: u64) -> io::Result<()> {
        let document = self.plan.tenant_document(tenant, version);
        self.machine(node)?.host().disk().put(format!("{HOME}/{}", tenant_path(&tenant.id)), document);
        Ok(())
    }

    /// Replaces a node's geo database with a faulty one, or restores the valid one if `how` is `None`.
    pub(crate) fn put_geo(&self, node: &str, how: Option<GeoFault>) -> io::Result<()> {
        let disk = self.machine(node)?.host().disk();
        match geo::found(how) {
            Some(database) => disk.put(GEO, database),
            None => disk.remove(GEO),
        }
        Ok(())
    }

    /// Makes a node's DNS name resolve to the addresses of other nodes, or to none.
    pub fn rename(&self, node: &str, to: &[String]) -> io::Result<()> {
        let machines = to.iter().map(|name| self.machine(name)).collect::<io::Result<Vec<_>>>()?;
        let addresses: Vec<_> =
            machines.iter().flat_map(|machine| machine.host().addresses()).copied().collect();
        self.simulation.name(&plan::dns_name(node), &addresses);
        Ok(())
    }

    /// Returns the requests that all backends have received, in order, starting at `position`.
    pub(crate) fn received_from(&self, position: usize) -> Vec<ReceivedRequest> {
        self.journal.receipts_from(position)
    }

    /// Returns all requests that backends have received, in order.
    pub fn received(&self) -> Vec<ReceivedRequest> {
        self.journal.receipts()
    }

    /// Sends a request from a client in the region of `edge` to that node, over a new connection.
    ///
    /// Fails if there is no connection, or no complete response within 30 s.
    pub async fn send(&self, edge: &str, request: Request<Full<Bytes>>) -> io::Result<Answer> {
        let machine = self.machine(edge)?;
        let client = self.client(machine.region())?;
        let to = machine.host().addresses().first().ok_or_else(|| absent("address of", edge))?;
        client::ask(&client.world(), SocketAddr::new(*to, HTTP_PORT), request).await
    }

    /// Sends a GET request for `path` on `host`, like [`Fleet::send`].
    pub async fn get(&self, edge: &str, host: &str, path: &str) -> io::Result<Answer> {
        self.send(edge, get(host, path)?).await
    }

    /// Sends a GET request to the admin API of `node`, from the same machine.
    pub async fn admin(&self, node: &str, path: &str) -> io::Result<Answer> {
        self.ask_admin(node, get("localhost", path)?).await
    }

    /// Sends a request to the admin API of `node`, from the same machine.
    pub(crate) async fn ask_admin(&self, node: &str, request: Request<Full<Bytes>>) -> io::Result<Answer> {
        let to = SocketAddr::from((Ipv4Addr::LOCALHOST, ADMIN_PORT));
        client::ask(&self.machine(node)?.host().world(), to, request).await
    }

    /// Returns how `edge` would route a request of a tenant, from its admin API.
    pub async fn why(&self, edge: &str, tenant: &str) -> io::Result<api::Why> {
        read(&self.admin(edge, &format!("/v1/why?tenant={tenant}")).await?)
    }

    /// Returns the nodes that `node` knows, from its admin API.
    pub async fn view(&self, node: &str) -> io::Result<Vec<api::Node>> {
        read(&self.admin(node, "/v1/nodes").await?)
    }

    /// Returns the condition that `node` currently assigns to a peer; `None` if it does not know the
    /// peer.
    pub fn condition(&self, node: &str, peer: &str) -> io::Result<Option<Condition>> {
        let snapshot = self.machine(node)?.snapshot()?;
        let mut peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
        Ok(peers.find(|known| known.node.as_str() == peer).map(|known| known.condition))
    }

    /// Returns whether every running node considers every other running node usable. In a large region,
    /// only as many nodes count as a node keeps tunnels to.
    pub fn is_fully_connected(&self) -> io::Result<bool> {
        let running: BTreeMap<_, _> = self
            .machines()
            .filter(|machine| machine.is_running())
            .map(|machine| (machine.name(), machine.region()))
            .collect();
        for (node, own) in &running {
            let snapshot = self.machine(node)?.snapshot()?;
            let peers = snapshot.mesh.regions.iter().flat_map(|region| &region.peers);
            let usable = peers.filter(|peer| peer.condition == Condition::Usable);
            let usable: Vec<_> = usable.filter_map(|peer| running.get(peer.node.as_str())).collect();
            for region in self.plan.regions.iter().map(|region| region.name.as_str()) {
                let others = running.values().filter(|there| **there == region).count();
                let others = others - usize::from(*own == region);
                let reached = usable.iter().filter(|there| ***there == region).count();
                if reached < others.min(TUNNELS_PER_REGION_MAX) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Returns whether the gossip view of every running node lists exactly the running nodes as alive.
    pub fn views_agree(&self) -> bool {
        let running = self.machines().filter(|machine| machine.is_running());
        let running: BTreeSet<_> = running.map(Machine::name).collect();
        let mut views = self.machines().filter_map(Machine::view);
        views.all(|view| view.live().map(|member| member.node.as_str()).eq(running.iter().copied()))
    }

    /// Waits until [`Fleet::views_agree`] and returns how long that took, or an error after `limit`.
    pub async fn wait_until_agreed(&self, limit: Duration) -> io::Result<Duration> {
        let began = Instant::now();
        while !self.views_agree() {
            if began.elapsed() >= limit {
                let message = format!("the nodes' gossip views did not agree within {limit:?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            sleep(LOOK_INTERVAL).await;
        }
        Ok(began.elapsed())
    }

    /// Waits until [`Fleet::is_fully_connected`] and returns how long that took, or an error after
    /// `limit`.
    pub async fn wait_until_connected(&self, limit: Duration) -> io::Result<Duration> {
        let began = Instant::now();
        while !self.is_fully_connected()? {
            if began.elapsed() >= limit {
                let message = format!("nodes did not connect within {limit:?}");
                return Err(io::Error::new(io::ErrorKind::TimedOut, message));
            }
            sleep(LOOK_INTERVAL).await;
        }
        Ok(began.elapsed())
    }
}

fn backend_site(simulation: &Simulation, host: &Host) -> Site {
    Site {
        name: host.name().to_owned(),
        world: host.world(),
        address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, BACKEND_PORT)),
        origin: simulation.network.origin(),
        chance: generator(simulation.seed, Purpose::Backend, &[host.id.number()]),
    }
}

/// The initial files of a machine: paths and contents.
type Image = Vec<(String, Vec<u8>)>;

/// Creates the host of every node and the initial files of its disk.
fn hosts(
    simulation: &Simulation,
    plan: &FleetPlan,
    issuers: &[Issuer],
) -> io::Result<Vec<(NodePlan, Host, Image)>> {
    let nodes = plan.nodes();
    for node in &nodes {
        simulation.name(&node.dns_name(), &[node.address]);
    }
    let seeds = plan.seeds();
    let database = geo::database();
    let mesh = MESH.parse().map_err(io::Error::other)?;
    let (documents, settings) = match plan.history_voters {
        0 => (issuer::with_authorities(plan.documents(), issuers), String::new()),
        _ => (Vec::new(), history::settings()?),
    };
    let mut authority = None;
    let mut hosts = Vec::new();
    for node in nodes {
        let host = simulation.host(&node.name, node.region.coordinates, &[node.address])?;
        let now = host.world().clock.wall();
        let authority = match &mut authority {
            Some(authority) => authority,
            none => none.insert(Authority::create(&mesh, VALID_DAYS, now).map_err(io::Error::other)?),
        };
        let (region, name) = (node.region.name.parse(), node.name.parse());
        let (region, name) = (region.map_err(io::Error::other)?, name.map_err(io::Error::other)?);
        let issued = authority.issue(&region, &name, VALID_DAYS, now).map_err(io::Error::other)?;
        let configuration = node.configuration(&seeds, plan.requests_in_flight_max) + &settings;
        let mut image = vec![
            (format!("{HOME}/ca.pem"), authority.certificate().into()),
            (format!("{HOME}/node.pem"), issued.certificate.into()),
            (format!("{HOME}/node.key"), issued.key.into()),
            (format!("{HOME}/node.toml"), configuration.into()),
            (GEO.to_owned(), database.clone()),
            (ACCESS_LOG.to_owned(), Vec::new()),
        ];
        let files = documents.iter().map(|(path, text)| (format!("{HOME}/{path}"), text.clone().into()));
        image.extend(files);
        hosts.push((node, host, image));
    }
    Ok(hosts)
}

fn get(host: &str, path: &str) -> io::Result<Request<Full<Bytes>>> {
    Request::get(path).header(header::HOST, host).body(Full::default()).map_err(io::Error::other)
}

fn read<T: for<'de> serde::Deserialize<'de>>(answer: &Answer) -> io::Result<T> {
    serde_json::from_slice(&answer.body)
        .map_err(|error| io::Error::other(format!("{error} in {}: {}", answer.status, answer.text())))
}

fn absent(what: &str, name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("the fleet has no {what} `{name}`"))
}

/// Validity of certificates.
const VALID_DAYS: u32 = 365;
const LOOK_INTERVAL: Duration = Duration::from_millis(10);
