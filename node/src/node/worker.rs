//! Runs a worker: a thread with its own client listeners, QUIC endpoint and backend connections.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::MeshAddress;
use graticule_node_core::config::NodeConfig;
use graticule_node_core::mesh::{Backoff, worker_address};
use graticule_node_core::shared::InFlightGauges;
use ipnet::IpNet;
use quinn::Endpoint;
use rand::RngCore;
use tokio::sync::{oneshot, watch};
use tokio::time::timeout;

use super::StartError;
use crate::certificates::ServerConfigs;
use crate::gateway::{Gateway, GatewaySettings, Meter, Recorders};
use crate::identity::refusal::PeerRefusal;
use crate::identity::{ExpectedPeer, Identity, PeerIdentity};
use crate::ingress::{self, IngressLimits, ListenerConfig};
use crate::node_state::{NodeState, Phase};
use crate::relay::{Tunnel, Tunnels, serve_connection};
use crate::task::{self, Task};
use crate::tunnel::{self, Backlog, Dial, EndpointGuard, ShutdownReason, TunnelPurpose};
use crate::upstream::{Connections, PoolContext};
use crate::world::{Listener, World};

/// The components that a worker needs to start. They are sent to its thread.
#[derive(Debug)]
pub(super) struct WorkerSetup {
    pub(super) world: World,
    pub(super) shared: Arc<NodeState>,
    pub(super) identity: Identity,
    pub(super) http: SocketAddr,
    pub(super) https: Option<(SocketAddr, Arc<ServerConfigs>)>,
    pub(super) announcing: Arc<[IpNet]>,
    pub(super) mesh: SocketAddr,
    pub(super) limits: IngressLimits,
    pub(super) settings: GatewaySettings,
    pub(super) links: PoolContext,
    pub(super) recorders: Recorders,
}

/// Runs a worker until the node stops or its `phase` is dropped. Sends the listen addresses to `ready`.
pub(super) async fn run(
    setup: WorkerSetup,
    ready: oneshot::Sender<Result<ClientAddresses, StartError>>,
    mut phase: watch::Receiver<Phase>,
) {
    let (shared, index) = (Arc::clone(&setup.shared), setup.settings.worker);
    let Started { tasks, parting, address, meter } = match start(setup, &phase) {
        Ok(started) => started,
        Err(error) => {
            let _ = ready.send(Err(error));
            return;
        }
    };
    let _ = ready.send(Ok(address));
    let is_well = || !tasks.iter().any(Task::has_ended);
    let ended = tokio::select! {
        ended = phase.wait_for(|phase| matches!(phase, Phase::Ended(_))) => ended.map(|phase| *phase),
        never = shared.liveness.answer(index, is_well) => match never {},
    };
    let shutdown_reason = match ended {
        Ok(Phase::Ended(shutdown_reason)) => shutdown_reason,
        // An error means that the node was dropped.
        _ => ShutdownReason::Stopped,
    };
    parting.close_and_wait(shutdown_reason, tasks).await;
    // Before `phase` is dropped, which tells the node that this worker has stopped.
    meter.flush();
}

struct Started {
    tasks: Vec<Task>,
    parting: EndpointGuard,
    address: ClientAddresses,
    meter: Rc<Meter>,
}

/// The addresses of the HTTP listener and, if it is configured, of the HTTPS listener.
pub(super) type ClientAddresses = (SocketAddr, Option<SocketAddr>);

/// Binds a listener and returns its address. Several workers can have the same address if it is `shared`.
pub(super) fn listen(
    world: &World,
    address: SocketAddr,
    shared: bool,
) -> Result<(Box<dyn Listener>, SocketAddr), StartError> {
    let failed = |error| StartError::Listen(address, error);
    let listener = world.net.listen(address, shared).map_err(failed)?;
    let address = listener.local_address().map_err(failed)?;
    Ok((listener, address))
}

fn start(setup: WorkerSetup, phase: &watch::Receiver<Phase>) -> Result<Started, StartError> {
    let WorkerSetup {
        world,
        shared,
        identity,
        http,
        https,
        announcing,
        mesh,
        limits,
        settings,
        links,
        recorders,
    } = setup;
    let index = settings.worker;
    let (plain, http) = listen(&world, http, true)?;
    let mut listeners =
        vec![ListenerConfig { listener: plain, announcing: Arc::clone(&announcing), tls: None }];
    let mut address = (http, None);
    if let Some((https, tls)) = https {
        let (secured, https) = listen(&world, https, true)?;
        listeners.push(ListenerConfig { listener: secured, announcing, tls: Some(tls) });
        address.1 = Some(https);
    }
    let server = (identity.server_config()?, &identity.tunnel_secret());
    let endpoint = tunnel::bind(&world, mesh, server, TunnelPurpose::Requests)?;
    let backlog = Backlog::new(Arc::clone(&shared.streams_cut));
    let tunnels = Rc::new(Tunnels::new(backlog.clone()));
    let backends = Connections::new(&world, links);
    let gauge = |gauges: &Arc<InFlightGauges>| {
        gauges.worker(index).ok_or_else(|| StartError::Thread(format!("no gauge of worker {index}")))
    };
    let (in_flight, open) = (gauge(&shared.in_flight)?, gauge(&shared.connections)?);
    let gateway = Gateway::new(
        Arc::clone(&shared),
        world.clone(),
        (backends, Rc::clone(&tunnels)),
        settings,
        (in_flight, recorders),
    );
    let gateway = Rc::new(gateway);
    let dialler = Rc::new(Dialler { world, shared, identity, endpoint: endpoint.clone(), index });
    let parting = EndpointGuard::new(endpoint.clone());
    let accepting = {
        let (admitting, gateway) = (Rc::clone(&dialler), Rc::clone(&gateway));
        tunnel::accept(
            endpoint,
            move |peer| admit(&admitting.shared, &admitting.world, peer),
            move |connection, _| serve_connection(connection, Rc::clone(&gateway), backlog.clone()),
        )
    };
    let flushing = gateway.is_logging().then(|| task::spawn("access log", flush(Rc::clone(&gateway))));
    let is_inherited = listeners.iter().any(|config| config.listener.is_inherited());
    let joining = is_inherited.then(|| dialler.shared.joining.subscribe());
    let serving = ingress::run(listeners, limits, Rc::clone(&gateway), (open, phase.clone()));
    let meter = Rc::clone(&gateway.meter);
    let mut tasks = vec![
        task::spawn("meter", Rc::clone(&meter).run()),
        task::spawn("snapshots", refresh(Arc::clone(&dialler.shared), Rc::clone(&tunnels), gateway)),
        task::spawn("ingress", after_joining(joining, serving)),
        task::spawn("tunnel acceptor", accepting),
        task::spawn("tunnel targets", retarget(dialler, tunnels)),
    ];
    tasks.extend(flushing);
    Ok(Started { tasks, parting, address, meter })
}

/// Delays `serving` until the node has joined the mesh. Clients that have queued in an inherited socket
/// during a restart would otherwise be refused for lack of tunnels.
async fn after_joining(joining: Option<watch::Receiver<bool>>, serving: impl Future<Output = ()>) {
    if let Some(mut joining) = joining {
        // An error means that the node was dropped.
        let _ = joining.wait_for(|joining| !joining).await;
    }
    serving.await;
}

fn admit(shared: &NodeState, world: &World, peer: &PeerIdentity) -> Result<(), PeerRefusal> {
    let snapshot = shared.snapshot();
    tunnel::admit(&snapshot.policy.fleet, &snapshot.here.node, peer, world.clock.wall())
}

/// Periodically sends buffered lines of the access log to its writer.
async fn flush(gateway: Rc<Gateway>) {
    loop {
        tokio::time::sleep(FLUSH_INTERVAL).await;
        gateway.flush();
    }
}

/// Updates the condition of peers in the table of tunnels after each new snapshot, and releases the earlier one.
async fn refresh(shared: Arc<NodeState>, tunnels: Rc<Tunnels>, gateway: Rc<Gateway>) {
    let mut published = shared.published();
    while published.changed().await.is_ok() {
        tunnels.refresh(&shared.snapshot());
        gateway.refresh();
    }
}

/// Maintains a tunnel to each target.
async fn retarget(dialler: Rc<Dialler>, tunnels: Rc<Tunnels>) {
    let mut targets = dialler.shared.targets();
    loop {
        let wanted = Arc::clone(&targets.borrow_and_update());
        tunnels.retarget(&wanted, |tunnel| task::spawn("tunnel", Rc::clone(&dialler).keep(tunnel)));
        if targets.changed().await.is_err() {
            return;
        }
    }
}

#[derive(Debug)]
struct Dialler {
    world: World,
    shared: Arc<NodeState>,
    identity: Identity,
    endpoint: Endpoint,
    index: usize,
}

impl Dialler {
    /// Maintains the tunnel to one peer: dials it, with exponential backoff after failures, until the
    /// task is dropped.
    async fn keep(self: Rc<Self>, tunnel: Rc<Tunnel>) {
        let mut backoff = Backoff::default();
        let mut chance = self.world.chance.generator();
        loop {
            let admit = |peer: &_| admit(&self.shared, &self.world, peer);
            let dial = || tunnel::dial(&self.endpoint, &self.identity, self.target(&tunnel), admit);
            let expected_rtt = tunnel.target.expected_rtt;
            match tunnel::dial_with_restart(dial, || tunnel.reachable_again(), expected_rtt).await {
                Ok((connection, peer)) => {
                    let begun = self.world.clock.now();
                    tunnel.set_connection(Some(connection.clone()));
                    let reason = tunnel::until_closed(&connection, &peer, admit).await;
                    tunnel.set_connection(None);
                    backoff.ended(self.world.clock.now().since(begun));
                    let node = &tunnel.target.node;
                    tracing::debug!(%node, worker = self.index, reason, "worker tunnel closed");
                }
                Err(error) => {
                    let node = &tunnel.target.node;
                    tracing::debug!(%node, worker = self.index, %error, "cannot dial a worker");
                }
            }
            let _ = timeout(backoff.next(chance.next_u32()), tunnel.reachable_again()).await;
        }
    }

    fn target(&self, tunnel: &Tunnel) -> Dial {
        let target = &tunnel.target;
        let own = self.shared.snapshot().here.node.clone();
        let mesh = MeshAddress { base: target.base, workers: target.workers };
        let address = worker_address(&own, self.index as u16, mesh).unwrap_or(target.base);
        let expect = ExpectedPeer::node(target.node.clone(), target.region.clone());
        Dial { address, expect, expected_rtt: target.expected_rtt, carries: TunnelPurpose::Requests }
    }
}

/// How long a worker may take to bind its sockets.
pub(super) const START_DEADLINE: Duration = Duration::from_secs(10);
/// The maximum time for which a line of the access log is buffered.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the configured number of workers, which is the number of cores by default.
pub(super) fn workers(config: &NodeConfig) -> usize {
    let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let workers = config.workers.map_or_else(cores, usize::from);
    workers.clamp(1, usize::from(NodeConfig::WORKERS_MAX))
}
