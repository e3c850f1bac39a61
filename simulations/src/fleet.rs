//! A simulated fleet: nodes, backends and clients in several regions, each on its own host.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;

use graticule_geo::Country;
use graticule_gossip::EnvelopeStore;

use crate::scenario::{BackendFault, GeoFault};
use crate::{Host, Link, Process, Simulation};

mod acme;
mod agreement;
pub(crate) mod backend;
pub(crate) mod calls;
pub(crate) mod client;
mod collector;
pub(crate) mod dns;
pub(crate) mod geo;
pub(crate) mod history;
mod http_server;
pub(crate) mod https;
pub(crate) mod issuer;
mod machine;
mod provider;
mod provision;
mod requests;
mod waf_engine;

use crate::plan::{self, GEO, HOME, tenant_path};
pub use crate::plan::{
    BudgetPlan, CollectorPlan, DetourPlan, FleetPlan, IssuerPlan, RegionPlan, StandIns, TenantPlan,
};
pub(crate) use crate::plan::{HTTP_PORT, HTTPS_PORT, MESH, MESH_PORT};
pub use acme::{AcmeCa, AcmeRequest, AcmeStep, CaFault, ChallengeKind};
use backend::Journal;
pub use backend::ReceivedRequest;
pub use client::Answer;
use collector::Collector;
pub(crate) use collector::ExportedRecord;
use issuer::Issuer;
pub use machine::Machine;
pub use provider::{Provider, Reaction, ReceivedPrompt};

/// A running fleet. Dropping it stops all its processes.
#[derive(Debug)]
pub struct Fleet {
    simulation: Simulation,
    plan: FleetPlan,
    machines: BTreeMap<String, Machine>,
    clients: BTreeMap<String, Host>,
    travellers: RefCell<BTreeMap<IpAddr, Host>>,
    handover: EnvelopeStore,
    journal: Journal,
    issuers: Vec<Issuer>,
    acme: Option<AcmeCa>,
    collector: Option<Collector>,
    _backends: Vec<Process>,
    _provider: Option<Provider>,
}

impl Fleet {
    /// Creates every host of `plan` and starts backends and nodes. Returns when all nodes listen; they
    /// may not be connected to each other yet. Fails if the plan results in an invalid configuration.
    pub async fn start(simulation: &Simulation, plan: &FleetPlan) -> io::Result<Self> {
        Self::start_shaped(simulation, plan, Self::shape_ways).await
    }

    /// Like [`Fleet::start`], with links that `shape` sets before any node starts.
    pub(crate) async fn start_shaped(
        simulation: &Simulation,
        plan: &FleetPlan,
        shape: impl FnOnce(&Self),
    ) -> io::Result<Self> {
        let fleet = Self::provision(simulation, plan)?;
        shape(&fleet);
        if plan.acme {
            for tenant in &plan.tenants {
                fleet.point_at_nodes(&tenant.host());
            }
        }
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

    /// Returns the ACME authority, or an error if the plan has none.
    pub fn acme(&self) -> io::Result<&AcmeCa> {
        self.acme.as_ref().ok_or_else(|| absent("ACME authority", plan::ACME_HOST))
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

    /// Returns the host of a client near a region, with an address in `country`, or in no known country.
    pub(crate) fn client_in_country(
        &self,
        region: &str,
        country: Option<Country>,
        client: u8,
    ) -> io::Result<Host> {
        let mut regions = (1..).zip(&self.plan.regions);
        let (number, plan) =
            regions.find(|(_, plan)| plan.name == region).ok_or_else(|| absent("region", region))?;
        let address = geo::address(country, number, client);
        if let Some(host) = self.travellers.borrow().get(&address) {
            return Ok(host.clone());
        }
        let name = format!("{region}-client-{}", country.as_ref().map_or("nowhere", Country::as_str));
        let host = provision::add_host(&self.simulation, plan, &name, &[address])?;
        self.travellers.borrow_mut().insert(address, host.clone());
        Ok(host)
    }

    /// Starts a fault of the backends in some regions, for requests to `host` or for all requests. It
    /// lasts until [`Fleet::end_backend_fault`] is called with the same `id`.
    pub fn start_backend_fault(&self, id: u64, regions: &[String], host: Option<String>, how: BackendFault) {
        self.journal.begin(id, regions, host, how);
    }

    /// Ends a fault that [`Fleet::start_backend_fault`] started.
    pub fn end_backend_fault(&self, id: u64) {
        self.journal.end(id);
    }

    /// Replaces a tenant document on a node's disk.
    pub fn put_document(&self, node: &str, tenant: &TenantPlan, version: u64) -> io::Result<()> {
        self.put_text(node, &tenant.id, Some(self.plan.tenant_document(tenant, version)))
    }

    /// Replaces the file of a tenant on a node's disk, or removes it if `text` is `None`.
    pub fn put_text(&self, node: &str, tenant: &str, text: Option<String>) -> io::Result<()> {
        let disk = self.machine(node)?.host().disk();
        let path = format!("{HOME}/{}", tenant_path(tenant));
        match text {
            Some(text) => disk.put(path, text),
            None => disk.remove(path),
        }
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

    /// Returns the bytes of request bodies that all backends have received, by the name of their load.
    pub(crate) fn uploaded_bytes(&self) -> BTreeMap<String, u64> {
        self.journal.uploaded_bytes()
    }

    /// Returns the spans and log records that the collector has received since the last call.
    pub(crate) fn take_exported(&self) -> Vec<ExportedRecord> {
        self.collector.as_ref().map_or_default(Collector::take)
    }

    /// Returns all requests that backends have received, in order.
    pub fn received(&self) -> Vec<ReceivedRequest> {
        self.journal.receipts()
    }
}

pub(crate) fn absent(what: &str, name: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("the fleet has no {what} `{name}`"))
}
