//! Starts a planned fleet as processes.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use graticule_local_fleet::wan::Relays;
use graticule_local_fleet::{self as local_fleet, PeerAddresses, Settings, fleet_document, link_between};
use graticule_node_api::{Why, WhyQuery, client};
use graticule_node_tls::identity::{IdentityFiles, ca};
use tempfile::TempDir;

use crate::certificates::self_signed;
use crate::{Backend, CommandOutput, Node, Plan, Received, eventually, run, wall};

/// A fleet of processes, which are killed on drop.
#[derive(Debug)]
pub struct Fleet {
    /// Its nodes, by region.
    pub nodes: Vec<Node>,
    /// Its backends, by region.
    pub backends: Vec<Backend>,
    _network: Relays,
    directory: TempDir,
}

/// An additional node that is not part of the plan.
#[derive(Debug)]
pub struct AdditionalNode<'a> {
    /// The name of its directory within that of the fleet.
    pub home: &'a str,
    /// The name in its configuration.
    pub name: &'a str,
    pub region: &'static str,
    pub documents: &'a Path,
    /// Its certificate, and the authorities that it trusts.
    pub certificate: &'a IdentityFiles,
    /// The addresses of its seeds.
    pub seeds: &'a [SocketAddr],
}

impl Fleet {
    pub(crate) async fn start(plan: Plan) -> Self {
        let mut fleet = Self::prepare(plan).await;
        fleet.nodes.iter_mut().for_each(Node::start);
        fleet.until_connected().await;
        fleet
    }

    /// Writes all files of the fleet and starts its backends, but not its nodes.
    pub async fn prepare(plan: Plan) -> Self {
        let directory = tempfile::Builder::new().prefix("graticule-test-").tempdir().expect("a directory");
        let backends = plan.regions.iter().flat_map(|region| vec![region.name; plan.backends_per_region]);
        let backends: Vec<_> = backends.map(Backend::start).collect();
        write_documents(directory.path(), &plan, &backends);
        let mut nodes = Vec::new();
        for region in &plan.regions {
            for at in 1..=plan.nodes_per_region {
                nodes.push(new_node(&format!("{}-{at}", region.name), region.name, directory.path()));
            }
        }
        let settings = Settings {
            mesh: plan.mesh,
            certificates: (!plan.certificates.is_empty()).then_some("../clients"),
            ..SETTINGS
        };
        let link = |from: usize, to: usize| {
            link_between(&plan.regions, &nodes[from], &nodes[to]).filter(|_| plan.over_wan)
        };
        let network = local_fleet::prepare(&directory.path().join("ca"), &nodes, &settings, link).await;
        let network = network.expect("files and a network");
        Self { nodes: nodes.into_iter().map(Node::new).collect(), backends, _network: network, directory }
    }

    /// Returns the directory of the certificates for clients.
    pub fn certificates(&self) -> PathBuf {
        self.directory.path().join("clients")
    }

    /// Returns the directory of its documents.
    pub fn documents(&self) -> PathBuf {
        self.directory.path().join("documents")
    }

    /// Returns the path of this name within the fleet's directory.
    pub fn scratch(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Copies the documents to a new directory with this name, and returns its path.
    pub fn copy_documents(&self, name: &str) -> PathBuf {
        let from = self.documents();
        let to = self.scratch(name);
        fs::create_dir_all(to.join("tenants")).expect("a directory for documents");
        fs::copy(from.join("fleet.toml"), to.join("fleet.toml")).expect("the fleet document is copied");
        for file in fs::read_dir(from.join("tenants")).expect("the tenants' documents") {
            let file = file.expect("a document");
            fs::copy(file.path(), to.join("tenants").join(file.file_name())).expect("a document is copied");
        }
        to
    }

    /// Issues a certificate for a node of the mesh, which is valid for a day, and writes it to the
    /// directory `out`.
    pub fn issue(&self, region: &str, node: &str, out: &Path) -> IdentityFiles {
        self.issue_until(region, node, wall() + DAY, out)
    }

    /// Issues a certificate for a node of the mesh that is valid until `end`, less than a day from now.
    pub fn issue_until(&self, region: &str, node: &str, end: SystemTime, out: &Path) -> IdentityFiles {
        let region = region.parse().expect("a region");
        let node = node.parse().expect("a name");
        let issue = ca::Issue { region, node, valid_days: 1, overwrite: false };
        ca::issue(&self.scratch("ca"), out, &issue, end - DAY).expect("a certificate").files
    }

    /// Configures an additional node, but does not start it.
    pub fn guest(&self, guest: &AdditionalNode<'_>) -> Node {
        let mut node = new_node(guest.home, guest.region, self.directory.path());
        guest.name.clone_into(&mut node.name);
        let documents = guest.documents.to_str().expect("a path in UTF-8");
        let peers = PeerAddresses { seeds: guest.seeds.to_vec(), dial: Vec::new() };
        let configured = node.configure(&Settings { documents, ..SETTINGS }, guest.certificate, &peers);
        configured.expect("the node's configuration is written");
        Node::new(node)
    }

    /// Returns a node by name.
    pub fn node(&self, name: &str) -> &Node {
        self.nodes.iter().find(|node| node.name == name).unwrap_or_else(|| panic!("no node {name}"))
    }

    /// Returns a mutable node by name.
    pub fn node_mut(&mut self, name: &str) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.name == name).unwrap_or_else(|| panic!("no node {name}"))
    }

    /// Returns the nodes of a region.
    pub fn nodes_in<'a>(&'a self, region: &'a str) -> impl Iterator<Item = &'a Node> {
        self.nodes.iter().filter(move |node| node.region == region)
    }

    /// Kills every node of a region, without a pause between them.
    pub fn kill_region(&self, region: &str) {
        self.nodes_in(region).for_each(|node| node.kill());
    }

    /// Returns the HTTP address of the first node in a region.
    pub fn edge(&self, region: &str) -> SocketAddr {
        self.nodes_in(region).next().unwrap_or_else(|| panic!("no node in {region}")).http
    }

    /// Returns the HTTPS address of the first node in a region.
    pub fn tls_edge(&self, region: &str) -> SocketAddr {
        self.nodes_in(region).next().unwrap_or_else(|| panic!("no node in {region}")).https
    }

    /// Returns the backends of a region, so that they can be stopped and resumed.
    pub fn backends_in<'a>(&'a mut self, region: &'a str) -> impl Iterator<Item = &'a mut Backend> {
        self.backends.iter_mut().filter(move |backend| backend.region == region)
    }

    /// Returns the received requests with this id, and the region of each backend that received one.
    pub fn seen(&self, id: &str) -> Vec<(String, Received)> {
        let at = |backend: &Backend| {
            let region = backend.region.clone();
            backend.named(id).into_iter().map(move |received| (region.clone(), received))
        };
        self.backends.iter().flat_map(at).collect()
    }

    /// Waits until every running node has a usable tunnel to every other, and considers it alive.
    pub async fn until_connected(&self) {
        let connected =
            local_fleet::until_connected(self.nodes.iter().map(|node| &**node), READY_LIMIT).await;
        connected.unwrap_or_else(|error| panic!("{error}"));
        // A tunnel can be usable before gossip has had enough heartbeats of its peer.
        eventually("gossip considers all nodes alive", READY_LIMIT, async || {
            let running = || self.nodes.iter().filter(|node| node.is_running());
            for node in running() {
                let known = node.call(&client::nodes()).await.map_err(|error| error.to_string())?;
                if known.iter().filter(|member| member.alive).count() < running().count() {
                    return Err(format!("{} knows {known:?}", node.name));
                }
            }
            Ok(())
        })
        .await;
    }

    /// Waits until the measured round trips are independent of delays during the start.
    pub async fn until_settled(&self) {
        tokio::time::sleep(SETTLING).await;
    }

    /// Returns the routing decision of a node for a request, from its admin API.
    pub async fn why(&self, edge: &str, tenant: &str, ip: Option<IpAddr>, path: &str) -> Why {
        let query =
            WhyQuery { tenant: tenant.to_owned(), ip, path: Some(path.to_owned()), ..WhyQuery::default() };
        let answer = self.node(edge).call(&client::why(&query)).await;
        answer.unwrap_or_else(|error| panic!("{edge} returned no decision: {error}"))
    }

    /// Runs `graticule why` against a node.
    pub async fn why_by_command(
        &self,
        edge: &str,
        tenant: &str,
        ip: Option<IpAddr>,
        path: &str,
    ) -> CommandOutput {
        let admin = self.node(edge).admin.to_string();
        let mut arguments = vec!["why", "--json", "--admin", &admin, "--tenant", tenant, "--path", path];
        let ip = ip.map(|ip| ip.to_string());
        if let Some(ip) = &ip {
            arguments.extend(["--ip", ip]);
        }
        run(arguments).await
    }

    /// Waits until every running node agrees whether `region` is able to serve `tenant`.
    pub async fn until_able(&self, region: &str, tenant: &str, able: bool) {
        let what = format!("{region} is {} to serve {tenant}", if able { "able" } else { "unable" });
        eventually(&what, ABLE_LIMIT, async || {
            for node in self.nodes.iter().filter(|node| node.is_running()) {
                let why = self.why(&node.name, tenant, None, "/").await;
                let candidate = why.candidates.iter().find(|candidate| candidate.region.as_str() == region);
                let verdict = candidate.map_or("missing", |candidate| &candidate.verdict);
                if UNABLE.contains(&verdict) == able {
                    return Err(format!("{} reports {verdict}", node.name));
                }
            }
            Ok(())
        })
        .await;
    }
}

fn new_node(home: &str, region: &str, directory: &Path) -> local_fleet::Node {
    local_fleet::Node::new(home, region, directory.join(home)).expect("free ports and a directory")
}

/// Writes the documents, and each certificate for clients with its key to files named after its first
/// host.
fn write_documents(directory: &Path, plan: &Plan, backends: &[Backend]) {
    let tenants = directory.join("documents/tenants");
    fs::create_dir_all(&tenants).expect("a directory for documents");
    let fleet = fleet_document(plan.mesh, &plan.regions);
    fs::write(directory.join("documents/fleet.toml"), fleet).expect("a document is written");
    let addresses = |region: &str| {
        let there = backends.iter().filter(|backend| backend.region == region);
        there.map(|backend| backend.address.to_string()).collect()
    };
    for tenant in &plan.tenants {
        let path = tenants.join(format!("{}.toml", tenant.id));
        fs::write(path, tenant.document(addresses)).expect("a document is written");
    }
    for names in &plan.certificates {
        fs::create_dir_all(directory.join("clients")).expect("a directory for certificates");
        self_signed(&directory.join("clients"), names[0], names);
    }
}

/// The settings of a node without certificates for clients.
const SETTINGS: Settings<'_> =
    Settings { mesh: "", documents: "../documents", certificates: None, tables: "[log]\nlevel = \"info\"\n" };
const DAY: Duration = Duration::from_hours(24);
/// The verdicts about regions that cannot serve.
const UNABLE: [&str; 4] = ["no-healthy-backend", "unreachable", "suspect", "draining"];
/// Enough to start several nodes on a loaded machine.
const READY_LIMIT: Duration = Duration::from_secs(40);
/// The first round trips are measured while nodes start; after this time the lowest ones count.
const SETTLING: Duration = Duration::from_millis(3_500);
const ABLE_LIMIT: Duration = Duration::from_secs(20);
