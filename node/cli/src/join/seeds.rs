//! Tests that the seeds admit a new node, and that all mesh ports are open in both directions, or only outbound.

use std::cell::Cell;
use std::net::SocketAddr;
use std::num::NonZero;
use std::time::Duration;

use graticule_gossip_core::MeshAddress;
use graticule_node_config::config::{HostAndPort, NodeConfig};
use graticule_node_control::peers::{PortReport, request_port_check, unreachable_ports};
use graticule_node_link::tunnel::{self, Dial, PeeringError, TUNNEL_CLOSE_TIMEOUT, TunnelPurpose};
use graticule_node_runtime::task;
use graticule_node_runtime::world::World;
use graticule_node_tls::identity::{ExpectedPeer, Identity, PeerIdentity};
use quinn::{Connection, Endpoint};

use crate::Failure;
use crate::output::{print, print_error, udp_ports};

/// Tests every seed, and prints the results. Returns the digests of the seeds' documents if there is no problem.
pub(super) async fn check(config: &NodeConfig, identity: &Identity) -> Result<Vec<String>, Failure> {
    let world = World::system();
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    let workers = config.workers.unwrap_or(cores.min(NodeConfig::WORKERS_MAX.into()) as u16);
    let server = identity.server_config().map_err(|error| Failure::Failed(error.to_string()))?;
    let listen = config.mesh.listen;
    let bind = |port| {
        let address = SocketAddr::new(listen.ip(), port);
        tunnel::bind(&world, address, server.clone(), &identity.tunnel_secret(), TunnelPurpose::Control)
            .map_err(|error| {
                Failure::Failed(format!("{error}; --advertise ADDRESS:PORT selects other ports"))
            })
    };
    let mut listeners = Vec::new();
    let mut endpoints = Vec::new();
    for port in listen.port()..=listen.port() + workers {
        let hold = |connection: Connection, _| async move { drop(connection.closed().await) };
        let endpoint = bind(port)?;
        endpoints.push(endpoint.clone());
        listeners.push(task::spawn("port check", tunnel::accept(endpoint, None, |_| Ok(()), hold)));
    }
    // From a mesh port, dialling would open a stateful firewall for the seed, and hide that it is closed to others.
    let endpoint = bind(0)?;
    let own = MeshAddress { base: config.mesh.advertise, workers };
    let check = SeedCheck {
        world,
        config,
        identity,
        endpoint,
        listening: endpoints,
        own,
        has_answer: Cell::new(false),
    };
    let mut digests = Vec::new();
    let mut has_problems = false;
    // All nodes may have the same list of seeds.
    for seed in config.mesh.seeds.iter().filter(|seed| seed.to_string() != own.base.to_string()) {
        match check.seed(seed).await {
            Ok(report) => digests.push(report.policy_digest),
            Err(problems) => {
                print_error(problems);
                has_problems = true;
            }
        }
    }
    let _ = tokio::time::timeout(TUNNEL_CLOSE_TIMEOUT, check.endpoint.wait_idle()).await;
    if has_problems {
        if !check.has_answer.get() {
            print_error(
                "no seed has answered: if they are running, UDP is blocked altogether; a node needs no inbound port, but it \
                 needs outbound UDP, and cannot use TCP or a proxy instead",
            );
        }
        print_error(
            "nothing was written; correct this and run the command again, or skip the test with --no-check",
        );
        return Err(Failure::Found);
    }
    if digests.is_empty() {
        return Err(Failure::Failed(format!(
            "there is no seed but this machine, {}; name a running node with --seed",
            own.base
        )));
    }
    Ok(digests)
}

/// The errors of its methods are lines for the operator.
struct SeedCheck<'a> {
    world: World,
    config: &'a NodeConfig,
    identity: &'a Identity,
    endpoint: Endpoint,
    /// The endpoints at the node's mesh ports.
    listening: Vec<Endpoint>,
    own: MeshAddress,
    /// Whether anything has come back from a seed.
    has_answer: Cell<bool>,
}

impl SeedCheck<'_> {
    async fn seed(&self, seed: &HostAndPort) -> Result<PortReport, String> {
        let (connection, peer) = self.connect(seed).await?;
        let node = &peer.node;
        let report = request_port_check(&connection, self.own).await.map_err(|error| {
            match connection.close_reason() {
                Some(reason) => refusal(seed, &tunnel::close_text(&reason)),
                None => format!("{node} at {seed} did not test this machine's ports: {error}"),
            }
        })?;
        let address = MeshAddress { base: connection.remote_address(), workers: report.workers };
        let outbound = unreachable_ports(&self.endpoint, self.identity, &peer, address).await;
        let mut problems = Vec::new();
        if !outbound.is_empty() {
            problems.push(format!(
                "outbound: no answer on {} from this machine to {node} ({}); allow this in the firewalls",
                udp_ports(&outbound),
                address.base.ip()
            ));
        }
        let is_dial_only =
            report.serves_dial_only && report.unreachable.len() > usize::from(self.own.workers);
        if !report.unreachable.is_empty() && !is_dial_only {
            problems.push(format!(
                "inbound: no answer on {} from {node} to this machine ({}); allow this in the firewalls, or name the \
                 address that other nodes reach with --advertise",
                udp_ports(&report.unreachable), self.own.base.ip()
            ));
        }
        let was_dialled = self.listening.iter().any(|endpoint| endpoint.stats().accepted_handshakes > 0);
        if report.unreachable.is_empty() && report.namesake.is_none() && !was_dialled {
            problems.push(format!(
                "another machine answers at {}; run the command there, or invite this one with its own name and address",
                self.own.base
            ));
        }
        if let Some(address) = report.namesake {
            problems.push(format!(
                "a node named `{}` is alive at {address}; stop it, or invite another name",
                self.config.name
            ));
        }
        match (self.config.history.is_some(), report.has_history) {
            (true, false) => problems.push(format!(
                "{node} has no history to copy the documents from; begin it with `graticule history init`"
            )),
            (false, true) => problems.push(format!(
                "{node} has a history; create another invitation from a configuration with `[history]`"
            )),
            _ => {}
        }
        if !problems.is_empty() {
            return Err(problems.join("\n"));
        }
        let ports = if is_dial_only {
            "outbound UDP is open, and inbound is closed; the node will dial out only, which is enough to serve requests"
        } else {
            "all UDP ports are open in both directions"
        };
        print(format_args!("{node} at {seed}: {ports}"));
        Ok(report)
    }

    /// Dials the addresses of a seed until one answers.
    async fn connect(&self, seed: &HostAndPort) -> Result<(Connection, PeerIdentity), String> {
        let addresses = self.world.names.resolve(&seed.to_string()).await;
        let addresses = addresses.map_err(|error| format!("cannot resolve {seed}: {error}; {OTHER_SEED}"))?;
        let mut problem =
            format!("{seed} has no address that {} can dial; {OTHER_SEED}", self.config.mesh.listen);
        for address in addresses.into_iter().filter(|address| *address != self.own.base).take(ADDRESSES_MAX) {
            let dial = Dial {
                address,
                expect: ExpectedPeer::ANY,
                expected_rtt: SEED_RTT,
                carries: TunnelPurpose::Control,
            };
            let dialled = tunnel::dial(&self.endpoint, self.identity, dial, |_| Ok(())).await;
            if !matches!(dialled, Err(PeeringError::Silent { .. } | PeeringError::Local(_))) {
                self.has_answer.set(true);
            }
            match dialled {
                Ok(connected) => return Ok(connected),
                Err(PeeringError::Silent { .. }) => {
                    problem = format!(
                        "outbound: no answer on {} from this machine to {}; allow this in the firewalls, start that node, or {OTHER_SEED}",
                        udp_ports(&[address.port()]),
                        address.ip()
                    );
                }
                Err(PeeringError::Local(_)) => {}
                Err(PeeringError::Refused(reason) | PeeringError::NotAdmitted(reason)) => {
                    problem = refusal(seed, &reason);
                }
            }
        }
        Err(problem)
    }
}

fn refusal(seed: &HostAndPort, reason: &str) -> String {
    format!(
        "no tunnel with {seed}: {reason}; check the clocks, and --ca, --node and --region of the invitation"
    )
}

const OTHER_SEED: &str = "name another node with --seed";
/// Maximum number of addresses of one seed that are tried.
const ADDRESSES_MAX: usize = 16;
const SEED_RTT: Duration = Duration::from_millis(100);
