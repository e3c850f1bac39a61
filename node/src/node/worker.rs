//! Runs a worker: a thread with its own client listeners, QUIC endpoint and backend connections.

use std::cell::OnceCell;
use std::net::SocketAddr;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::{InFlight, InFlightGauges};
use graticule_node_config::config::{NamedListener, NodeConfig};
use graticule_node_dns::server::{self as dns, DnsSettings};
use graticule_node_link::tunnel::{
    Backlog, Congestion, EndpointGuard, MeshPort, RequestAcceptor, ShutdownReason, TunnelPurpose,
};
use graticule_node_proxy::gateway::{Gateway, GatewaySettings, Meter, Recorders, Reviewer, Witness};
use graticule_node_proxy::ingress::{
    self, Http3Config, IngressLimits, ListenerConfig, ListenerIndex, ListenerProtocol,
};
use graticule_node_proxy::relay::Tunnels;
use graticule_node_proxy::upstream::{Connections, PoolContext};
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::{Listener, World};
use graticule_node_state::{NodeState, Phase};
use graticule_node_tls::certificates::ServerConfigs;
use graticule_node_tls::identity::Identity;
use ipnet::IpNet;
use tokio::sync::{oneshot, watch};

use super::StartError;

mod endpoint;

use endpoint::WorkerEndpoint;

/// The components that a worker needs to start. They are sent to its thread.
#[derive(Debug)]
pub(super) struct WorkerSetup {
    pub(super) world: World,
    pub(super) shared: Arc<NodeState>,
    pub(super) identity: Identity,
    pub(super) listeners: ClientListeners,
    pub(super) mesh: SocketAddr,
    /// How many the node has.
    pub(super) workers: u16,
    pub(super) congestion: Congestion,
    pub(super) limits: IngressLimits,
    pub(super) settings: GatewaySettings,
    pub(super) links: PoolContext,
    pub(super) recorders: Recorders,
}

/// The listeners for clients that a worker binds.
#[derive(Debug)]
pub(super) struct ClientListeners {
    pub(super) http: SocketAddr,
    pub(super) https: Option<(SocketAddr, Arc<ServerConfigs>)>,
    /// In the order of [`GatewaySettings::listeners`].
    pub(super) named: Vec<(NamedListener, Option<Arc<ServerConfigs>>)>,
    /// `None` also for the further workers of a single thread.
    pub(super) http3: Option<Http3Config>,
    pub(super) announces_http3: bool,
    /// The port of `https` as clients see it, if that is another.
    pub(super) redirect_port: Option<u16>,
    pub(super) tcp: Vec<SocketAddr>,
    pub(super) dns: Option<DnsSettings>,
    /// The networks whose connections begin with a header of the PROXY protocol.
    pub(super) proxy_protocol_networks: Arc<[IpNet]>,
}

/// Runs a worker until the node stops or its `phase` is dropped. Sends the listen addresses to `ready`.
pub(super) async fn run(
    setup: WorkerSetup,
    ready: oneshot::Sender<Result<ClientAddresses, StartError>>,
    mut phase: watch::Receiver<Phase>,
) {
    let shared = Arc::clone(&setup.shared);
    let index = setup.settings.worker;
    let Started { tasks, endpoint_guard, address, meter, witness, gateway } = match start(setup, &phase) {
        Ok(started) => started,
        Err(error) => {
            let _ = ready.send(Err(error));
            return;
        }
    };
    let _ = ready.send(Ok(address));
    let is_well = || !tasks.iter().any(Task::has_ended);
    let shutdown_reason = tokio::select! {
        shutdown_reason = until_ended(&mut phase) => shutdown_reason,
        never = shared.liveness.answer(index, is_well) => match never {},
    };
    shared.watermarks.close_all(shutdown_reason);
    endpoint_guard.close_and_wait(shutdown_reason, tasks).await;
    // Before `phase` is dropped, which tells the node that this worker has stopped.
    meter.flush();
    if let Some(gateway) = gateway.upgrade() {
        gateway.flush();
    }
    if let Some(witness) = witness {
        witness.finish();
    }
}

/// Waits until the node stops, and returns the reason for the peers.
async fn until_ended(phase: &mut watch::Receiver<Phase>) -> ShutdownReason {
    match phase.wait_for(|phase| matches!(phase, Phase::Ended(_))).await.map(|phase| *phase) {
        Ok(Phase::Ended(shutdown_reason)) => shutdown_reason,
        // An error means that the node was dropped.
        _ => ShutdownReason::Stopped,
    }
}

struct Started {
    tasks: Vec<Task>,
    endpoint_guard: EndpointGuard,
    address: ClientAddresses,
    meter: Rc<Meter>,
    witness: Option<Rc<Witness>>,
    /// The tasks of connections can outlast the others, and keep its buffers from being dropped.
    gateway: Weak<Gateway>,
}

/// The addresses of the HTTP listener and, if it is configured, of the HTTPS listener.
#[derive(Debug, Clone, Copy)]
pub(super) struct ClientAddresses {
    pub(super) http: SocketAddr,
    pub(super) https: Option<SocketAddr>,
}

impl ClientListeners {
    fn bind(self, world: &World) -> Result<(Vec<ListenerConfig>, ClientAddresses), StartError> {
        let mut listeners = Vec::new();
        let mut add = |address, protocol| {
            let (listener, address) = listen(world, address, true)?;
            let proxy_protocol_networks = Arc::clone(&self.proxy_protocol_networks);
            listeners.push(ListenerConfig { listener, proxy_protocol_networks, protocol, index: None });
            Ok::<_, StartError>(address)
        };
        let http = add(self.http, ListenerProtocol::Http)?;
        let https = self.https.map(|(address, tls)| add(address, ListenerProtocol::Tls(tls))).transpose()?;
        for address in self.tcp {
            add(address, ListenerProtocol::Tcp)?;
        }
        for ((named, tls), position) in self.named.into_iter().zip(0..) {
            let secured = named.https.zip(tls.map(ListenerProtocol::Tls));
            for (address, protocol) in std::iter::once((named.http, ListenerProtocol::Http)).chain(secured) {
                listeners.push(ListenerConfig {
                    listener: listen(world, address, true)?.0,
                    proxy_protocol_networks: named.proxy_protocol.as_slice().into(),
                    protocol,
                    index: Some(ListenerIndex(position)),
                });
            }
        }
        Ok((listeners, ClientAddresses { http, https }))
    }
}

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
        mut listeners,
        mesh,
        workers,
        congestion,
        limits,
        mut settings,
        links,
        recorders,
    } = setup;
    let index = settings.worker;
    let name_server = listeners.dns.clone().map(|settings| dns::start(&world, settings)).transpose();
    let name_server = name_server.map_err(|(address, error)| StartError::Listen(address, error))?;
    let http3 = listeners.http3.take();
    let ClientListeners { announces_http3, redirect_port, .. } = listeners;
    let (listeners, address) = listeners.bind(&world)?;
    let http3 = http3.zip(address.https).map(|(config, https)| {
        let listener = config.bind(&world, https, &limits, &identity.tunnel_secret());
        listener.map_err(|error| StartError::Http3(https, error))
    });
    let http3 = http3.transpose()?;
    if announces_http3 && let Some(https) = address.https {
        settings.offer_http3(redirect_port.unwrap_or(https.port()));
    }
    let server = identity.server_config()?;
    let requests = RequestAcceptor { server: server.clone(), congestion, net: Arc::clone(&world.net) };
    let port = MeshPort { address: mesh, number: index as u8 + 1, detours: &shared.detours };
    let (endpoint, socket) = port.bind(
        &world,
        server,
        &identity.tunnel_secret(),
        TunnelPurpose::Requests { congestion, route_mtu: None },
    )?;
    let backlog = Backlog::new(
        links.limits.backlog_bytes_max,
        Arc::clone(&world.clock),
        Arc::clone(&shared.counters.streams_cut),
    );
    let tunnels = Rc::new(Tunnels::new(backlog.clone()));
    let backends = Connections::new(&world, links);
    let in_flight = gauge(&shared.capacity.in_flight, index)?;
    let open = gauge(&shared.capacity.connections, index)?;
    let gateway = Rc::new(Gateway::new(
        Arc::clone(&shared),
        world.clone(),
        backends,
        Rc::clone(&tunnels),
        settings,
        in_flight,
        recorders,
    ));
    let is_inherited = listeners.iter().any(|config| config.listener.is_inherited());
    // A node stays joining for as long as it is outdated.
    let waiting =
        if is_inherited { &shared.readiness.joining } else { &shared.readiness.outdated }.subscribe();
    let serving = ingress::run(listeners, http3, limits, Rc::clone(&gateway), open, phase.clone());
    let serving = after_cordons(Arc::clone(&shared), serving);
    let endpoint_guard = EndpointGuard::new(endpoint.clone());
    let meter = Rc::clone(&gateway.meter);
    let witness = gateway.witness.clone();
    let endpoint = Rc::new(WorkerEndpoint {
        world,
        shared,
        identity,
        endpoint,
        socket,
        spare: OnceCell::new(),
        requests,
        index,
    });
    let refreshing = refresh(Arc::clone(&endpoint.shared), Rc::clone(&tunnels), Rc::clone(&gateway));
    let mut tasks = vec![
        task::spawn("meter", Rc::clone(&meter).run()),
        task::spawn("snapshots", refreshing),
        task::spawn("review", Reviewer::new(Rc::clone(&gateway)).run()),
        task::spawn("ingress", after_waiting(waiting, serving)),
        task::spawn("tunnel acceptor", Rc::clone(&endpoint).accept(Rc::clone(&gateway), backlog)),
        task::spawn("tunnel targets", endpoint.retarget(tunnels, workers)),
        task::spawn("access log", flush(Rc::clone(&gateway))),
    ];
    tasks.extend(witness.clone().map(|witness| task::spawn("evidence", witness.run())));
    tasks.extend(name_server.into_iter().flatten());
    Ok(Started { tasks, endpoint_guard, address, meter, witness, gateway: Rc::downgrade(&gateway) })
}

fn gauge(gauges: &Arc<InFlightGauges>, worker: usize) -> Result<InFlight, StartError> {
    gauges.worker(worker).ok_or_else(|| StartError::Thread(format!("no gauge of worker {worker}")))
}

/// Delays `serving` until the node has current documents, or has joined the mesh: clients that have queued in an
/// inherited socket during a restart would otherwise be refused for lack of tunnels.
async fn after_waiting(mut waiting: watch::Receiver<bool>, serving: impl Future<Output = ()>) {
    // An error means that the node was dropped.
    let _ = waiting.wait_for(|is_waiting| !is_waiting).await;
    serving.await;
}

/// Keeps clients waiting until the node knows whether it is cordoned. If so, they also wait for its tunnels, without
/// which it would be their last resort.
async fn after_cordons(shared: Arc<NodeState>, serving: impl Future<Output = ()>) {
    // Cannot fail, because `shared` holds the senders.
    let _ = shared.readiness.lacks_cordons.subscribe().wait_for(|lacks| !lacks).await;
    if shared.snapshot().is_cordoned_here() {
        let _ = shared.readiness.joining.subscribe().wait_for(|joining| !joining).await;
    }
    serving.await;
}

/// Periodically sends buffered lines of the access log, and calls, to their writers.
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
        tunnels.report_open_streams(&shared.peers);
        gateway.refresh();
    }
}

/// How long a worker may take to bind its sockets.
pub(super) const START_DEADLINE: Duration = Duration::from_secs(10);
/// The maximum time for which a line of the access log is buffered.
const FLUSH_INTERVAL: Duration = Duration::from_millis(250);

/// Returns the configured number of workers, which is the number of cores by default.
pub(crate) fn workers(config: &NodeConfig) -> usize {
    let cores = || std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let workers = config.workers.map_or_else(cores, usize::from);
    workers.clamp(1, usize::from(NodeConfig::WORKERS_MAX))
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn worker_runs_while_closing_and_stops_with_the_reason_of_the_node() {
        let (phase, mut phases) = watch::channel(Phase::Closing);
        assert_eq!(until_ended(&mut phases).now_or_never(), None);
        phase.send_replace(Phase::Ended(ShutdownReason::Left));
        assert_eq!(until_ended(&mut phases).now_or_never(), Some(ShutdownReason::Left));
        let mut dropped = watch::channel(Phase::Serving).1;
        assert_eq!(until_ended(&mut dropped).now_or_never(), Some(ShutdownReason::Stopped));
    }

    #[test]
    fn clients_of_inherited_sockets_wait_until_the_node_has_joined() {
        let (joining, is_joining) = watch::channel(true);
        let serves = |joining| after_waiting(joining, async {}).now_or_never().is_some();
        assert!(serves(watch::channel(false).1), "the sockets are not inherited");
        assert!(!serves(is_joining.clone()));
        joining.send_replace(false);
        assert!(serves(is_joining));
    }
}
