//! The plan of a simulated fleet: its regions, tenants, names and addresses.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use graticule_geo::{Coordinates, Country};

use crate::{Link, Nat};

mod documents;
mod node;
mod stand_ins;

pub(crate) use node::NodePlan;
pub use stand_ins::StandIns;
pub(crate) use stand_ins::{CERTIFICATES, X_SIMULATED_HOST, backends_name, service_port};

#[derive(Debug, Clone)]
pub struct FleetPlan {
    pub regions: Vec<RegionPlan>,
    /// The tenants whose requests are served.
    pub tenants: Vec<TenantPlan>,
    /// Maximum number of requests in flight on each node.
    pub requests_in_flight_max: u32,
    /// Maximum additional latency of a packet between two nodes, uniformly distributed.
    pub jitter: Duration,
    /// Whether the fleet has a zone and name servers.
    pub dns: bool,
    /// The collector to which all nodes export spans and their access logs.
    pub collector: Option<CollectorPlan>,
    /// The table `[detours]` of the fleet document. It replaces that of an operator's documents.
    pub detours: Option<DetourPlan>,
    /// The number of voters of the history that the nodes get their documents from, in the regions
    /// in turn; 0 if documents are files.
    pub history_voters: u8,
    /// The issuers of tokens.
    pub issuers: Vec<IssuerPlan>,
    /// Whether nodes serve HTTPS with certificates from a simulated ACME authority.
    pub acme: bool,
    /// An operator's own documents, which replace those that this plan would generate.
    pub stand_ins: Option<Arc<StandIns>>,
}

/// Which nodes may forward the tunnels of others.
#[derive(Debug, Clone, Default)]
pub struct DetourPlan {
    pub enabled: bool,
    pub exclude_regions: Vec<String>,
    /// The product's default if `None`.
    pub mbit_max: Option<u32>,
}

/// A collector of telemetry.
#[derive(Debug, Clone)]
pub struct CollectorPlan {
    /// The region that it is near to, and whose country it has.
    pub region: String,
    /// Its response time.
    pub latency: Duration,
}

/// An OIDC issuer.
#[derive(Debug, Clone)]
pub struct IssuerPlan {
    /// Its name, which is the first label of its host name.
    pub name: String,
    /// The location of its host.
    pub coordinates: Coordinates,
    /// How long its tokens are valid.
    pub token_lifetime: Duration,
}

/// A region. Its nodes are named `<region>-1`, `<region>-2` and so on.
#[derive(Debug, Clone)]
pub struct RegionPlan {
    pub name: String,
    /// The country whose law applies.
    pub country: Country,
    /// The location of all its hosts.
    pub coordinates: Coordinates,
    /// Labels that rules can refer to.
    pub labels: Vec<String>,
    /// Number of nodes, 1 to [`RegionPlan::NODES_MAX`].
    pub nodes: u8,
    /// Number of workers of each node.
    pub workers: u8,
    /// The router that all its hosts are behind; `None` if they have public addresses.
    pub nat: Option<Nat>,
    /// How many of its nodes may be voters at first.
    pub voters_max: u8,
    /// Number of backends, 1 to [`RegionPlan::BACKENDS_MAX`].
    pub backends: u8,
    /// The response time of its backends.
    pub backend_latency: Duration,
    /// How many requests each of its backends serves at a time; any number if `None`.
    pub backend_concurrency: Option<u32>,
}

#[derive(Debug, Clone)]
pub struct TenantPlan {
    /// The tenant's ID; its requests are sent to the host `<id>.example`.
    pub id: String,
    /// The lines of its document's residency table.
    pub residency: String,
    /// The top-level lines of its document that contain request policies, its primary, its pins and `spill`.
    pub gate: String,
    /// The regions where the tenant has a pool.
    pub pools: Vec<String>,
    /// How long a backend may take to start its response; the product's default if `None`.
    pub response_timeout: Option<Duration>,
    /// The budget for all its requests.
    pub budget: Option<BudgetPlan>,
    /// Its weight in the fleet's shared pool, which is in all regions; `None` if it has pools of its own.
    pub shared_weight: Option<u32>,
}

/// A fleet-wide budget.
#[derive(Debug, Clone, Copy)]
pub struct BudgetPlan {
    /// The rate.
    pub per_second: u32,
    /// The number of requests that may arrive at once.
    pub burst: u32,
    /// Whether it is never exceeded.
    pub strict: bool,
}

impl TenantPlan {
    /// Returns the host name that the tenant's requests are sent to.
    pub fn host(&self) -> String {
        tenant_host(&self.id)
    }
}

impl RegionPlan {
    /// Maximum number of nodes in a region.
    pub const NODES_MAX: u8 = 200;
    /// Maximum number of backends in a region.
    pub const BACKENDS_MAX: u8 = 40;

    /// Returns a region with one node and one backend.
    pub fn new(name: &str, country: Country, coordinates: Coordinates) -> Self {
        Self {
            name: name.to_owned(),
            country,
            coordinates,
            labels: Vec::new(),
            nodes: 1,
            workers: 1,
            nat: None,
            voters_max: FleetPlan::VOTERS_MAX,
            backends: 1,
            backend_latency: Duration::ZERO,
            backend_concurrency: None,
        }
    }

    /// Returns whether its nodes and those of `other` have links. Two sites behind NAT cannot dial each other.
    pub(crate) fn has_links_to(&self, other: &Self) -> bool {
        self.name == other.name || self.nat.is_none() || other.nat.is_none()
    }

    pub fn node_names(&self) -> impl Iterator<Item = String> {
        (1..=self.nodes).map(|number| format!("{}-{number}", self.name))
    }
}

impl FleetPlan {
    /// Default maximum of requests in flight on each node, equal to the product's default.
    pub const REQUESTS_IN_FLIGHT_MAX: u32 = 10_000;
    /// Maximum number of voters, equal to that of the product.
    pub const VOTERS_MAX: u8 = 7;

    /// Returns the region that the collector is near to, if there is one.
    pub(crate) fn collector_region(&self) -> Option<&RegionPlan> {
        let collector = self.collector.as_ref()?;
        self.regions.iter().find(|region| region.name == collector.region)
    }

    /// Returns a region by name.
    pub fn region(&self, name: &str) -> Option<&RegionPlan> {
        self.regions.iter().find(|region| region.name == name)
    }

    pub fn region_of(&self, node: &str) -> Option<&RegionPlan> {
        self.regions.iter().find(|region| region.node_names().any(|name| name == node))
    }

    /// Returns the regions that are not behind NAT.
    pub(crate) fn public_regions(&self) -> impl Iterator<Item = &RegionPlan> {
        self.regions.iter().filter(|region| region.nat.is_none())
    }

    /// Returns whether one of two nodes can dial the other.
    pub(crate) fn has_link(&self, one: &str, other: &str) -> bool {
        self.regions.iter().all(|region| region.nat.is_none())
            || self
                .region_of(one)
                .zip(self.region_of(other))
                .is_some_and(|(one, other)| one.has_links_to(other))
    }

    /// Returns whether gossip can travel between two nodes: directly, or through a public node that `is_up`.
    pub(crate) fn can_gossip(&self, one: &str, other: &str, is_up: impl Fn(&str) -> bool) -> bool {
        self.has_link(one, other)
            || self.public_regions().flat_map(RegionPlan::node_names).any(|node| is_up(&node))
    }

    /// Returns the address of a node in memory.
    pub(crate) fn address_of(&self, node: &str) -> Option<IpAddr> {
        (1..).zip(&self.regions).find_map(|(number, region)| {
            let (position, _) = (1..=region.nodes).zip(region.node_names()).find(|(_, name)| name == node)?;
            Some(address(number, Role::Node(position)))
        })
    }

    /// Returns the names of all nodes, by region.
    pub fn node_names(&self) -> impl Iterator<Item = String> {
        self.regions.iter().flat_map(RegionPlan::node_names)
    }

    /// Returns the properties of the link from one node to another without faults.
    pub(crate) fn base_link(&self, from: &str, to: &str) -> Option<Link> {
        let from = self.region_of(from)?;
        let to = self.region_of(to)?;
        Some(Link { jitter: self.jitter, ..Link::between(from.coordinates, to.coordinates) })
    }

    pub(crate) fn name_servers(&self) -> impl Iterator<Item = String> {
        let regions = self.public_regions().take(if self.dns { NAME_SERVERS_MAX } else { 0 });
        regions.filter_map(|region| region.node_names().next())
    }

    /// Returns the nodes that vote about the history of documents: the first of each region, then the second, and so on.
    pub(crate) fn voters(&self) -> impl Iterator<Item = String> {
        let candidates = (1..=Self::VOTERS_MAX).flat_map(move |number| {
            let regions =
                self.public_regions().filter(move |region| number <= region.nodes.min(region.voters_max));
            regions.map(move |region| format!("{}-{number}", region.name))
        });
        candidates.take(self.history_voters.into())
    }

    /// Returns a tenant by ID.
    pub fn tenant(&self, id: &str) -> Option<&TenantPlan> {
        self.tenants.iter().find(|tenant| tenant.id == id)
    }

    /// Returns the DNS names of the seeds that every node is configured with: all public nodes of a small
    /// fleet, and some of a large one, from as many regions as possible.
    pub(crate) fn seeds(&self) -> Vec<String> {
        let mut numbered: Vec<_> = self
            .public_regions()
            .flat_map(|region| (1..=region.nodes).zip(region.node_names()))
            .enumerate()
            .map(|(at, (number, name))| (number, at, name))
            .collect();
        // The others get their first documents from the node that begins the history.
        let founder = self.voters().next();
        numbered.sort_unstable_by_key(|(number, at, name)| (founder.as_ref() != Some(name), *number, *at));
        numbered.truncate(SEEDS_MAX);
        numbered.sort_unstable_by_key(|(_, at, _)| *at);
        numbered.iter().map(|(.., name)| dns_name(name)).collect()
    }

    /// Returns every node with its address.
    pub(crate) fn nodes(&self) -> Vec<NodePlan> {
        let regions = (1..).zip(&self.regions);
        let nodes = regions.flat_map(|(region, plan)| {
            (1..=plan.nodes).map(move |node| NodePlan {
                name: format!("{}-{node}", plan.name),
                region: plan.clone(),
                address: address(region, Role::Node(node)),
            })
        });
        nodes.collect()
    }
}

/// Returns the path of a tenant's document in the directory of documents.
pub(crate) fn tenant_path(tenant: &str) -> String {
    format!("tenants/{tenant}.toml")
}

pub(crate) fn tenant_host(tenant: &str) -> String {
    format!("{tenant}.example")
}

pub(crate) fn dns_name(node: &str) -> String {
    format!("{node}.nodes.example")
}

/// Returns the DNS name of an issuer.
pub(crate) fn issuer_host(issuer: &str) -> String {
    format!("{issuer}.issuers.example")
}

/// Returns the URL by which an issuer identifies itself.
pub(crate) fn issuer_url(issuer: &str) -> String {
    format!("https://{}", issuer_host(issuer))
}

/// Returns the path of the certificate of an issuer's authority in the directory of documents.
pub(crate) fn issuer_ca_path(issuer: &str) -> String {
    format!("issuer-{issuer}.pem")
}

/// The purpose of a host in a region.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Role {
    Node(u8),
    Backend(u8),
    Client,
}

/// Returns the address of a host in the region with this number, from 1 to 256. The last has the network 0.
pub(crate) fn address(region: usize, role: Role) -> IpAddr {
    let host = match role {
        Role::Node(number) => number,
        Role::Backend(number) => RegionPlan::NODES_MAX + number,
        Role::Client => 252,
    };
    Ipv4Addr::new(10, 0, region as u8, host).into()
}

/// Returns one of the addresses of a backend. Each `alias` lets a region's backends stand in for other real ones, which
/// nodes then judge apart. Alias 0 is the usual address.
pub(crate) fn backend_alias(region: usize, backend: u8, alias: u8) -> IpAddr {
    match alias {
        0 => address(region, Role::Backend(backend)),
        _ => Ipv4Addr::new(10, FIRST_ALIAS_NETWORK + alias, region as u8, backend).into(),
    }
}

/// Returns where the provider of models with this number listens.
pub(crate) fn provider_address(number: u8) -> SocketAddr {
    (Ipv4Addr::new(10, 3, 0, number), BACKEND_PORT).into()
}

pub(crate) const COLLECTOR: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 3, 1, 1)), 4_318);
/// The networks below it belong to other hosts.
const FIRST_ALIAS_NETWORK: u8 = 16;
pub(crate) const ALIASES_MAX: usize = 240;
/// The number of the provider that stands in for all those of an operator.
pub(crate) const STAND_IN_PROVIDER: u8 = 1;
/// The version of the documents that a fleet begins with.
pub(crate) const FIRST_VERSION: u64 = 1;
pub(crate) const MESH: &str = "simulated";
pub(crate) const ZONE: &str = "edge.example";
const NAME_SERVERS_MAX: usize = 8;
pub(crate) const DNS_PORT: u16 = 53;
pub(crate) const HTTP_PORT: u16 = 80;
pub(crate) const HTTPS_PORT: u16 = 443;
pub(crate) const MESH_PORT: u16 = 7_400;
pub(crate) const ADMIN_PORT: u16 = 9_901;
pub(crate) const BACKEND_PORT: u16 = 8_080;
/// The directory of a node's configuration, certificates and documents.
pub(crate) const HOME: &str = "/etc/graticule";
/// The directory of a node's persistent state.
pub(crate) const DATA: &str = "/var/lib/graticule";
/// The DNS name of the ACME authority.
pub(crate) const ACME_HOST: &str = "ca.acme.example";
/// The root certificate with which a node verifies the ACME authority.
pub(crate) const ACME_ROOT: &str = "/etc/graticule/acme-root.pem";
/// A node's access log.
pub(crate) const ACCESS_LOG: &str = "/var/log/graticule/access.log";
/// A node's geo database.
pub(crate) const GEO: &str = "/var/lib/geo/countries.mmdb";
/// Maximum number of seeds that nodes are configured with: about as many as an operator would write by
/// hand.
const SEEDS_MAX: usize = 12;
/// The path of health checks.
pub(crate) const CHECK_PATH: &str = "/healthz";

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::testing::{ms, scenario};

    const LARGE: &str =
        "regions.eu = { country = 'DE', latitude = 50.1, longitude = 8.7, nodes = 200, backends = 40 }";

    #[test]
    fn node_belongs_to_its_region_although_another_region_has_a_similar_name() {
        let fleet = scenario(&["regions.eu-1 = { country = 'FR', latitude = 48.9, longitude = 2.4 }"]).fleet;
        let region = |node| fleet.region_of(node).map(|region| region.name.as_str());
        assert_eq!(["eu-1", "eu-1-1", "eu-3", "eu"].map(region), [Some("eu"), Some("eu-1"), None, None]);
    }

    #[test]
    fn hosts_of_the_largest_regions_have_different_addresses() {
        let nodes = (1..=RegionPlan::NODES_MAX).map(Role::Node);
        let roles = nodes.chain((1..=RegionPlan::BACKENDS_MAX).map(Role::Backend)).chain([Role::Client]);
        let addresses: BTreeSet<_> =
            roles.flat_map(|role| [1, 256].map(|region| address(region, role))).collect();
        assert_eq!(addresses.len(), 2 * (200 + 40 + 1));
    }

    #[test]
    fn address_of_a_node_is_that_of_its_host() {
        let fleet = scenario(&[]).fleet;
        for node in fleet.nodes() {
            assert_eq!(fleet.address_of(&node.name), Some(node.address));
        }
        assert_eq!(fleet.address_of("us-2"), None);
    }

    #[test]
    fn voters_are_the_first_nodes_of_the_first_regions() {
        let voters = |count: u8| {
            scenario(&[&format!("fleet.history.voters = {count}")]).fleet.voters().collect::<Vec<_>>()
        };
        assert_eq!(voters(1), ["eu-1"]);
        assert_eq!(voters(2), ["eu-1", "us-1"]);
        assert_eq!(voters(3), ["eu-1", "us-1", "eu-2"]);
    }

    #[test]
    fn region_can_be_without_voters() {
        let ap = "regions.ap = { country = 'SG', latitude = 1.3, longitude = 103.8, voters_max = 0 }";
        let fleet = scenario(&["fleet.history.voters = 3", ap]).fleet;
        assert_eq!(fleet.voters().collect::<Vec<_>>(), ["eu-1", "us-1", "eu-2"]);
    }

    #[test]
    fn seeds_are_all_nodes_of_a_small_fleet_and_cover_the_regions_of_a_large_one() {
        assert_eq!(scenario(&[]).fleet.seeds(), ["eu-1", "eu-2", "us-1"].map(dns_name));
        let seeds = scenario(&[LARGE]).fleet.seeds();
        assert_eq!(seeds.len(), SEEDS_MAX);
        assert!(seeds.contains(&dns_name("us-1")), "{seeds:?}");
    }

    #[test]
    fn link_has_the_latency_of_light_in_fibre_and_the_jitter_of_the_fleet() {
        let fleet = scenario(&["fleet.jitter = '3ms'"]).fleet;
        let link = fleet.base_link("eu-1", "us-1").unwrap();
        // 6,550 km at 200 km per millisecond.
        assert!((ms(32)..ms(34)).contains(&link.latency), "{:?}", link.latency);
        assert_eq!(link.jitter, ms(3));
        assert!(fleet.base_link("eu-1", "us-2").is_none());
    }
}
