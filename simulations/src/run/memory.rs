//! Controls and observes a fleet in memory.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use graticule_geo::Country;
use graticule_gossip_core::View;
use graticule_node_api as api;
use graticule_node_mesh::mesh::{MeshState, PeerState};
use graticule_node_policy::policy::Policy;
use http::Request;
use http_body_util::Full;

use super::driver::{Client, Detours, Driver, PeerConditions};
use crate::fleet::issuer::Issuer;
use crate::fleet::{
    Answer, ExportedRecord, Fleet, HTTP_PORT, HTTPS_PORT, Machine, ReceivedRequest, TenantPlan,
};
use crate::network::link::QueueCounts;
use crate::outcome;
use crate::scenario::{BackendFault, GeoFault};
use crate::{Link, NatFault, Simulation};

/// A simulated fleet as a [`Driver`].
pub(super) struct Memory {
    simulation: Simulation,
    fleet: Fleet,
    /// The conditions at the last query, by node.
    peer_conditions: RefCell<BTreeMap<String, Read>>,
}

/// The conditions that a node assigns to its peers, and the state that they were derived from.
type Read = (Arc<MeshState>, Rc<PeerConditions>);

impl Memory {
    pub(super) fn new(simulation: Simulation, fleet: Fleet) -> Self {
        Self { simulation, fleet, peer_conditions: RefCell::default() }
    }
}

#[async_trait(?Send)]
impl Driver for Memory {
    fn world(&self) -> outcome::World {
        outcome::World::Memory
    }

    fn delay_max(&self) -> Duration {
        Duration::ZERO
    }

    fn client(&self, edge: &str, country: Option<Country>, client: u8) -> io::Result<Client> {
        let machine = self.fleet.machine(edge)?;
        let host = self.fleet.client_in_country(machine.region(), country, client)?;
        let address = machine.host().addresses().first().copied();
        let address = address.ok_or_else(|| io::Error::other("a node without an address"))?;
        let world = host.world();
        let tls = self.fleet.plan().acme.then(|| self.fleet.tls_config(&world)).transpose()?;
        let port = if tls.is_some() { HTTPS_PORT } else { HTTP_PORT };
        Ok(Client { world, to: SocketAddr::new(address, port), tls, forwarded_for: None })
    }

    fn is_unready(&self, node: &str) -> bool {
        self.fleet.machine(node).is_ok_and(|machine| machine.is_running() && !machine.is_ready())
    }

    fn received_from(&self, position: usize) -> Vec<ReceivedRequest> {
        self.fleet.received_from(position)
    }

    fn uploaded_bytes(&self) -> BTreeMap<String, u64> {
        self.fleet.uploaded_bytes()
    }

    fn queue_counts(&self) -> BTreeMap<[u64; 2], QueueCounts> {
        self.simulation.queue_counts()
    }

    fn take_access_log(&self, node: &str) -> Vec<u8> {
        self.fleet.machine(node).map_or_default(Machine::take_access_log)
    }

    fn take_exported(&self) -> Vec<ExportedRecord> {
        self.fleet.take_exported()
    }

    fn peer_conditions(&self, node: &str) -> Option<Rc<PeerConditions>> {
        let mesh = Arc::clone(&self.fleet.machine(node).ok()?.snapshot().ok()?.mesh);
        let mut known = self.peer_conditions.borrow_mut();
        if let Some((read, peer_conditions)) = known.get_mut(node) {
            // Loads and costs change continuously, but conditions rarely do.
            if Arc::ptr_eq(read, &mesh) || are_those_of(peer_conditions, &mesh) {
                *read = mesh;
                return Some(Rc::clone(peer_conditions));
            }
        }
        let peer_conditions: PeerConditions =
            peers(&mesh).map(|peer| (peer.node.to_string(), peer.condition)).collect();
        let peer_conditions = Rc::new(peer_conditions);
        known.insert(node.to_owned(), (mesh, Rc::clone(&peer_conditions)));
        Some(peer_conditions)
    }

    fn detours(&self, node: &str) -> Detours {
        self.fleet.machine(node).map_or_default(Machine::detours)
    }

    fn gossip_view(&self, node: &str) -> Option<Arc<View>> {
        self.fleet.machine(node).ok()?.view()
    }

    async fn view(&self, node: &str) -> io::Result<Vec<api::Node>> {
        self.fleet.view(node).await
    }

    fn growth(&self) -> Vec<(String, String)> {
        let mut grown = Vec::new();
        for machine in self.fleet.machines() {
            let in_flight = machine.shared().map_or(0, |shared| shared.capacity.in_flight.total());
            if in_flight > 0 {
                let what = format!("{in_flight} requests are in flight without a client");
                grown.push((machine.name().to_owned(), what));
            }
        }
        let nodes = self.fleet.machines().count();
        let connections = self.simulation.tcp_connections();
        if connections > nodes * TCP_CONNECTIONS_PER_NODE_MAX {
            grown.push(("-".to_owned(), format!("{connections} TCP connections are open")));
        }
        let events = self.simulation.events_waiting();
        if events > nodes * EVENTS_PER_NODE_MAX {
            grown.push(("-".to_owned(), format!("{events} packets and timers are pending")));
        }
        grown
    }

    fn crash(&self, node: &str) -> io::Result<()> {
        self.fleet.machine(node)?.crash();
        Ok(())
    }

    fn lose_disk(&self, node: &str) -> io::Result<()> {
        self.fleet.machine(node)?.lose_disk();
        Ok(())
    }

    async fn start(&self, node: &str) -> io::Result<()> {
        self.fleet.machine(node)?.start().await
    }

    async fn stop(&self, node: &str) -> io::Result<()> {
        self.fleet.machine(node)?.stop();
        Ok(())
    }

    fn stall(&self, node: &str, stalled: bool) -> io::Result<()> {
        self.fleet.machine(node)?.stall(stalled);
        Ok(())
    }

    async fn drain(&self, node: &str) -> io::Result<()> {
        let machine = self.fleet.machine(node)?;
        if machine.is_running() { machine.drain() } else { Ok(()) }
    }

    async fn undrain(&self, node: &str) -> io::Result<bool> {
        Ok(self.fleet.machine(node)?.undrain().is_ok())
    }

    async fn change_cordons(
        &self,
        node: &str,
        call: &api::client::Call<Vec<api::Drained>>,
    ) -> io::Result<()> {
        self.fleet.call(node, call).await.map(drop)
    }

    async fn left(&self, node: &str) {
        if let Ok(machine) = self.fleet.machine(node) {
            machine.left().await;
        }
    }

    fn drift(&self, node: &str, ppm: i32) -> io::Result<()> {
        self.fleet.machine(node)?.host().drift(ppm);
        Ok(())
    }

    fn rename(&self, node: &str, to: &[String]) -> io::Result<()> {
        self.fleet.rename(node, to)
    }

    fn put_geo(&self, node: &str, how: Option<GeoFault>) -> io::Result<()> {
        self.fleet.put_geo(node, how)
    }

    fn put_document(&self, node: &str, tenant: &TenantPlan, version: u64) -> io::Result<()> {
        self.fleet.put_document(node, tenant, version)
    }

    fn documents(&self, node: &str) -> Option<Arc<Policy>> {
        Some(Arc::clone(&self.fleet.machine(node).ok()?.snapshot().ok()?.policy))
    }

    fn stored_keys(&self, node: &str) -> Vec<String> {
        self.fleet.machine(node).map_or_default(Machine::stored_keys)
    }

    fn issuer(&self, name: &str) -> Option<&Issuer> {
        self.fleet.issuer(name)
    }

    async fn ask_admin(&self, node: &str, request: Request<Full<Bytes>>) -> io::Result<Answer> {
        self.fleet.ask_admin(node, request).await
    }

    fn start_backend_fault(&self, id: u64, regions: &[String], host: Option<String>, how: BackendFault) {
        self.fleet.start_backend_fault(id, regions, host, how);
    }

    fn end_backend_fault(&self, id: u64) {
        self.fleet.end_backend_fault(id);
    }

    fn disturb_nat(&self, region: &str, fault: NatFault) -> io::Result<()> {
        self.simulation.disturb_nat(region, fault)
    }

    fn base_link(&self, from: &str, to: &str) -> Option<Link> {
        self.fleet.base_link(from, to)
    }

    fn change_link(&self, from: &str, to: &str, link: Link) -> io::Result<()> {
        let from = self.fleet.machine(from)?;
        let to = self.fleet.machine(to)?;
        self.simulation.change_link(from.host(), to.host(), |shaped| *shaped = link);
        Ok(())
    }
}

fn peers(mesh: &MeshState) -> impl Iterator<Item = &PeerState> {
    mesh.regions.iter().flat_map(|region| &region.peers)
}

fn are_those_of(peer_conditions: &PeerConditions, mesh: &MeshState) -> bool {
    peer_conditions.len() == peers(mesh).count()
        && peers(mesh).all(|peer| peer_conditions.get(peer.node.as_str()) == Some(&peer.condition))
}

/// Maximum number of open TCP connections, which nodes keep to the backends of several tenants.
const TCP_CONNECTIONS_PER_NODE_MAX: usize = 500;
const EVENTS_PER_NODE_MAX: usize = 1_000;
