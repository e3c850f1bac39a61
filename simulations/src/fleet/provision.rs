//! Creates the hosts of a simulated fleet, and the files with which its nodes start.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use graticule_gossip::EnvelopeStore;
use graticule_node_tls::identity::ca::Authority;

use super::backend::{self, Journal, Site};
use super::issuer::{self, Issuer};
use super::{AcmeCa, Collector, Fleet, Machine, Provider, Reaction, geo, history};
use crate::plan::{
    self, ACCESS_LOG, ACME_ROOT, BACKEND_PORT, FleetPlan, GEO, HOME, MESH, NodePlan, RegionPlan, Role,
};
use crate::random::{Purpose, generator};
use crate::{Host, Link, Process, Simulation};

impl Fleet {
    /// Creates every host of `plan`, and starts backends, issuers and the ACME authority, but no node.
    pub(super) fn provision(simulation: &Simulation, plan: &FleetPlan) -> io::Result<Self> {
        let RegionHosts { clients, backends, journal } = RegionHosts::start(simulation, plan)?;
        let issuers = issuer::start_all(simulation, plan)?;
        let acme = plan.acme.then(|| AcmeCa::start(simulation)).transpose()?;
        let handover = EnvelopeStore::default();
        let mut machines = BTreeMap::new();
        for NodeHost { node, host, mut image } in ImageBuilder::new(plan, &issuers)?.node_hosts(simulation)? {
            image.extend(acme.as_ref().map(|acme| (ACME_ROOT.to_owned(), acme.api_root().into())));
            machines.insert(node.name, Machine::new(host, &node.region.name, image, &handover));
        }
        let has_providers = plan.stand_ins.as_ref().is_some_and(|stand_ins| stand_ins.has_providers);
        let provider = has_providers.then(|| start_provider(simulation, plan, &machines)).transpose()?;
        Ok(Self {
            simulation: simulation.clone(),
            plan: plan.clone(),
            machines,
            clients,
            travellers: RefCell::default(),
            handover,
            journal,
            issuers,
            acme,
            collector: Collector::start(simulation, plan)?,
            _backends: backends,
            _provider: provider,
        })
    }
}

/// The clients and the running backends of all regions.
#[derive(Default)]
struct RegionHosts {
    clients: BTreeMap<String, Host>,
    backends: Vec<Process>,
    journal: Journal,
}

impl RegionHosts {
    fn start(simulation: &Simulation, plan: &FleetPlan) -> io::Result<Self> {
        let mut hosts = Self::default();
        let aliases = 0..plan.stand_ins.as_ref().map_or(1, |stand_ins| stand_ins.backend_aliases);
        for (number, region) in (1..).zip(&plan.regions) {
            let host = |addresses: &[IpAddr], kind: &str| {
                add_host(simulation, region, &format!("{}-{kind}", region.name), addresses)
            };
            hosts
                .clients
                .insert(region.name.clone(), host(&[plan::address(number, Role::Client)], "client")?);
            for alias in aliases.clone() {
                let addresses: Vec<_> = (1..=region.backends)
                    .map(|backend| plan::backend_alias(number, backend, alias))
                    .collect();
                simulation.name(&plan::backends_name(&region.name, alias), &addresses);
            }
            for backend in 1..=region.backends {
                let addresses: Vec<_> =
                    aliases.clone().map(|alias| plan::backend_alias(number, backend, alias)).collect();
                let host = host(&addresses, &format!("backend-{backend}"))?;
                hosts.backends.push(backend::start(
                    backend_site(simulation, &host, plan),
                    region,
                    backend,
                    &hosts.journal,
                )?);
            }
        }
        Ok(hosts)
    }
}

/// Adds a host in a region, behind its NAT if it has one.
pub(super) fn add_host(
    simulation: &Simulation,
    region: &RegionPlan,
    name: &str,
    addresses: &[IpAddr],
) -> io::Result<Host> {
    let host = simulation.host(name, region.coordinates, addresses)?;
    if let Some(nat) = region.nat {
        simulation.put_behind_nat(&host, &region.name, nat);
    }
    Ok(host)
}

/// Starts the stand-in for an operator's providers. Their places are unknown, so it is equally near to every node.
fn start_provider(
    simulation: &Simulation,
    plan: &FleetPlan,
    machines: &BTreeMap<String, Machine>,
) -> io::Result<Provider> {
    let place = plan.regions[0].coordinates;
    let provider = Provider::start(simulation, plan::STAND_IN_PROVIDER, place, |_| {
        Reaction::AnswerAfter(Duration::ZERO)
    })?;
    for machine in machines.values() {
        simulation.change_links(machine.host(), &provider.host, |link| *link = Link::between(place, place));
    }
    Ok(provider)
}

fn backend_site(simulation: &Simulation, host: &Host, plan: &FleetPlan) -> Site {
    Site {
        tls: plan.stand_ins.as_ref().map(|stand_ins| stand_ins.backend_tls.clone().into()),
        name: host.name().to_owned(),
        world: host.world(),
        address: SocketAddr::from((Ipv4Addr::UNSPECIFIED, BACKEND_PORT)),
        origin: simulation.network.origin(),
        random: generator(simulation.seed, Purpose::Backend, &[host.id.number()]),
    }
}

/// The initial files of a machine: paths and contents.
type Image = Vec<(String, Vec<u8>)>;

/// The host of a node, with the initial files of its disk.
struct NodeHost {
    node: NodePlan,
    host: Host,
    image: Image,
}

/// The parts that the images of all nodes have in common.
struct ImageBuilder<'p> {
    plan: &'p FleetPlan,
    seeds: Vec<String>,
    geo_database: Vec<u8>,
    /// Paths and texts of the documents; none in a fleet with a history.
    documents: Vec<(String, String)>,
    /// Additional tables of `node.toml`.
    settings: String,
}

impl<'p> ImageBuilder<'p> {
    fn new(plan: &'p FleetPlan, issuers: &[Issuer]) -> io::Result<Self> {
        let seeds = plan.seeds();
        let geo_database = geo::database();
        let (documents, settings) = match plan.history_voters {
            0 => (issuer::with_authorities(plan.documents(), issuers), String::new()),
            _ => (Vec::new(), history::settings()?),
        };
        Ok(Self { plan, seeds, geo_database, documents, settings })
    }

    /// Creates the DNS name, the host and the image of every node.
    fn node_hosts(&self, simulation: &Simulation) -> io::Result<Vec<NodeHost>> {
        let nodes = self.plan.nodes();
        for node in &nodes {
            simulation.name(&node.dns_name(), &[node.address]);
        }
        let mut authority = LazyAuthority::default();
        let mut hosts = Vec::new();
        for node in nodes {
            let host = add_host(simulation, &node.region, &node.name, &[node.address])?;
            let mut image = authority.identity_files(&node, &host)?;
            image.extend(self.other_files(&node));
            hosts.push(NodeHost { node, host, image });
        }
        Ok(hosts)
    }

    /// Returns all files of a node except its identity.
    fn other_files(&self, node: &NodePlan) -> Image {
        let configuration = node.configuration(&self.seeds, self.plan) + &self.settings;
        let mut image = vec![
            (format!("{HOME}/node.toml"), configuration.into()),
            (GEO.to_owned(), self.geo_database.clone()),
            (ACCESS_LOG.to_owned(), Vec::new()),
        ];
        image.extend(
            self.documents.iter().map(|(path, text)| (format!("{HOME}/{path}"), text.as_bytes().into())),
        );
        let certificates = self.plan.stand_ins.iter().flat_map(|stand_ins| &stand_ins.certificates);
        image.extend(certificates.map(|(path, text)| (path.clone(), text.as_bytes().into())));
        image
    }
}

/// The certificate authority of the mesh. It is created with the first identity, because it needs the clock
/// of a host.
#[derive(Default)]
struct LazyAuthority(Option<Authority>);

impl LazyAuthority {
    /// Issues a node's certificate, and returns the files of its identity.
    fn identity_files(&mut self, node: &NodePlan, host: &Host) -> io::Result<Image> {
        let mesh = MESH.parse().map_err(io::Error::other)?;
        let now = host.world().clock.wall();
        let authority = match &mut self.0 {
            Some(authority) => authority,
            absent => absent.insert(Authority::create(&mesh, VALID_DAYS, now).map_err(io::Error::other)?),
        };
        let region = node.region.name.parse().map_err(io::Error::other)?;
        let name = node.name.parse().map_err(io::Error::other)?;
        let issued = authority.issue(&region, &name, VALID_DAYS, now).map_err(io::Error::other)?;
        Ok(vec![
            (format!("{HOME}/ca.pem"), authority.certificate().into()),
            (format!("{HOME}/node.pem"), issued.certificate.into()),
            (format!("{HOME}/node.key"), issued.key.into()),
        ])
    }
}

/// Validity of certificates.
const VALID_DAYS: u32 = 365;
