//! The QUIC endpoint of a worker, which accepts tunnels from peers and maintains its own to each of them.

use std::cell::OnceCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::MeshAddress;
use graticule_node_link::tunnel::{
    self, Backlog, DetourSocket, Dial, PathGuard, PeeringError, Renewal, RequestAcceptor, Session,
    TunnelPurpose,
};
use graticule_node_mesh::detour::NodeId;
use graticule_node_mesh::mesh::{DialBackoff, PortChoice};
use graticule_node_mesh::packet_size::searched_bytes_max;
use graticule_node_proxy::gateway::Gateway;
use graticule_node_proxy::relay::{Tunnel, Tunnels, serve_connection};
use graticule_node_runtime::task;
use graticule_node_runtime::world::World;
use graticule_node_state::NodeState;
use graticule_node_tls::identity::refusal::PeerRefusal;
use graticule_node_tls::identity::{ExpectedPeer, Identity, PeerIdentity};
use quinn::{Connection, Endpoint};
use rand::Rng;
use tokio::time::{sleep, timeout};

/// The endpoint of the worker with this `index`.
#[derive(Debug)]
pub(super) struct WorkerEndpoint {
    pub(super) world: World,
    pub(super) shared: Arc<NodeState>,
    pub(super) identity: Identity,
    pub(super) endpoint: Endpoint,
    pub(super) socket: Arc<DetourSocket>,
    /// An endpoint at another port, which is bound when the worker's own seems to be blocked.
    pub(super) spare: OnceCell<Option<Endpoint>>,
    pub(super) requests: RequestAcceptor,
    pub(super) index: usize,
}

impl WorkerEndpoint {
    /// Accepts tunnels, and serves their requests with `gateway`.
    pub(super) async fn accept(self: Rc<Self>, gateway: Rc<Gateway>, backlog: Backlog) {
        let endpoint = self.endpoint.clone();
        let requests = self.requests.clone();
        let paths = Arc::clone(&self.shared.paths);
        let serve = move |connection, peer: PeerIdentity| {
            let path = paths.add(&peer.node, &connection);
            let serving = serve_connection(connection, peer.region, Rc::clone(&gateway), backlog.clone());
            async move {
                serving.await;
                drop(path);
            }
        };
        tunnel::accept(endpoint, Some(requests), move |peer| self.admit(peer), serve).await;
    }

    /// Maintains this worker's tunnels to each target. The node has this many `workers`.
    pub(super) async fn retarget(self: Rc<Self>, tunnels: Rc<Tunnels>, workers: u16) {
        let mut targets = self.shared.peers.targets();
        loop {
            let current = Arc::clone(&targets.borrow_and_update());
            let keep = |tunnel, number| task::spawn("tunnel", Rc::clone(&self).keep(tunnel, number));
            tunnels.retarget(&current, self.index as u16, workers, keep);
            if targets.changed().await.is_err() {
                return;
            }
        }
    }

    /// Maintains the tunnel with this number: dials it, with exponential backoff after failures, until the
    /// task is dropped. If the peer answers probes but not this worker, other ports are tried.
    async fn keep(self: Rc<Self>, tunnel: Rc<Tunnel>, number: u16) {
        let mut backoff = DialBackoff::default();
        let mut random = self.world.random.generator();
        let mut ports = PortChoice::of(number);
        loop {
            if let Some(lifetime) = self.connect_until_closed(&tunnel, &mut ports).await {
                backoff.ended(lifetime);
            }
            if !tunnel.is_peer_responsive() {
                ports = ports.usual();
            }
            let _ = timeout(backoff.next(random.next_u32()), tunnel.reachable_again()).await;
        }
    }

    /// Dials the peer once, and advances `ports` if they do not work. Returns how long the connection has lasted, or `None`
    /// if there was none.
    async fn connect_until_closed(
        self: &Rc<Self>,
        tunnel: &Tunnel,
        ports: &mut PortChoice,
    ) -> Option<Duration> {
        let node = &tunnel.target.node;
        let worker = self.index;
        let mut renewal = Renewal::new(&self.identity, &*self.world.clock);
        let dial = || self.dial(tunnel, *ports);
        let dialled =
            tunnel::dial_with_restart(dial, || tunnel.reachable_again(), tunnel.target.expected_rtt).await;
        if matches!(dialled, Err(PeeringError::Silent { .. } | PeeringError::Local(_))) {
            *ports = ports.next();
        }
        let (mut connection, mut peer) = dialled
            .inspect_err(|error| tracing::debug!(%node, worker, %error, "cannot dial a worker"))
            .ok()?;
        let connected_at = self.world.clock.now();
        let reason = loop {
            let path = self.shared.paths.add(node, &connection);
            tunnel.set_connection(Some(connection.clone()));
            let used = *ports;
            let successor = tokio::select! {
                biased;
                reason = tunnel::until_closed(&connection, &peer, |peer| self.admit(peer)) => break reason,
                successor = renewal.successor(&peer, || self.dial(tunnel, used)) => Some(successor),
                successor = self.at_usual_ports(tunnel, used), if !used.is_usual() => {
                    *ports = used.usual();
                    Some(successor)
                }
                successor = self.after_larger_mtu(tunnel, used) => Some(successor),
                () = until_silent(&connection, tunnel) => None,
            };
            if let Some(session) = tunnel.session() {
                task::spawn_detached(
                    "replaced tunnel",
                    Rc::clone(self).close_when_unused(session, peer, path),
                );
            }
            let Some(successor) = successor else {
                if tunnel.is_peer_responsive() {
                    let address = connection.remote_address();
                    tracing::warn!(%node, worker, %address, "a peer answers probes but not this worker; trying other ports");
                    *ports = ports.next();
                }
                break "it is silent, and kept only for its open streams".to_owned();
            };
            (connection, peer) = successor;
        };
        tunnel.set_connection(None);
        tracing::debug!(%node, worker, reason, "worker tunnel closed");
        Some(self.world.clock.now().since(connected_at))
    }

    /// Returns a connection between the usual ports, once they work again. They spread the load evenly.
    async fn at_usual_ports(&self, tunnel: &Tunnel, ports: PortChoice) -> (Connection, PeerIdentity) {
        loop {
            sleep(RETURN_INTERVAL).await;
            // Boxed, because it is large and rarely needed.
            if let Ok(dialled) = Box::pin(self.dial(tunnel, ports.usual())).await {
                return dialled;
            }
        }
    }

    /// Returns a new connection once the route to the peer takes larger packets, because a connection keeps its limit.
    async fn after_larger_mtu(&self, tunnel: &Tunnel, ports: PortChoice) -> (Connection, PeerIdentity) {
        let peer = tunnel.target.base;
        let bytes_max = || searched_bytes_max(peer.ip(), self.world.net.route_mtu(peer));
        let first_bytes_max = bytes_max();
        loop {
            sleep(ROUTE_CHECK_INTERVAL).await;
            if bytes_max() > first_bytes_max
                && let Ok(dialled) = Box::pin(self.dial(tunnel, ports)).await
            {
                return dialled;
            }
        }
    }

    /// Lets the requests in a replaced tunnel finish, for as long as its peer is admitted.
    async fn close_when_unused(
        self: Rc<Self>,
        session: Rc<Session>,
        peer: PeerIdentity,
        mut path: Option<PathGuard>,
    ) {
        if let Some(path) = &mut path {
            path.retire();
        }
        let closing = async {
            while Rc::strong_count(&session) > 1 {
                sleep(USE_CHECK_INTERVAL).await;
            }
            // The end of an upload may still be on its way.
            sleep(USE_CHECK_INTERVAL).await;
            tunnel::close_superseded(session.connection());
        };
        tokio::select! {
            biased;
            _ = tunnel::until_closed(session.connection(), &peer, |peer| self.admit(peer)) => {}
            () = closing => {}
        }
    }

    fn admit(&self, peer: &PeerIdentity) -> Result<(), PeerRefusal> {
        let snapshot = self.shared.snapshot();
        tunnel::admit(&snapshot.policy.fleet, &snapshot.here.node, peer, self.world.clock.wall())
    }

    async fn dial(
        &self,
        tunnel: &Tunnel,
        ports: PortChoice,
    ) -> Result<(Connection, PeerIdentity), PeeringError> {
        let target = &tunnel.target;
        // A dial-only peer opens the way only between the usual ports.
        let is_dial_only = self
            .shared
            .detours
            .routes()
            .neighbour(NodeId::of(&target.node))
            .is_some_and(|peer| peer.is_dial_only);
        let ports = if is_dial_only { ports.usual() } else { ports };
        let mesh = MeshAddress { base: target.base, workers: target.workers };
        let dial = Dial {
            address: ports.address(&self.shared.snapshot().here.node, mesh).unwrap_or(target.base),
            expect: ExpectedPeer::node(target.node.clone(), target.region.clone()),
            expected_rtt: target.expected_rtt,
            carries: TunnelPurpose::Requests {
                congestion: self.requests.congestion,
                route_mtu: self.world.net.route_mtu(target.base),
            },
        };
        let spare = if ports.uses_spare_port() {
            self.spare.get_or_init(|| self.bind_spare()).as_ref()
        } else {
            None
        };
        tunnel::dial(spare.unwrap_or(&self.endpoint), &self.identity, dial, |peer| self.admit(peer)).await
    }

    fn bind_spare(&self) -> Option<Endpoint> {
        tunnel::bind_spare(&self.world, &self.socket, &self.identity.tunnel_secret())
            .inspect_err(|error| tracing::warn!(worker = self.index, %error, "cannot bind a spare port"))
            .ok()
    }
}

/// Completes when the keep-alive packets of `connection` have gone unacknowledged for so long that new requests should not
/// use it: its port may be blocked, or its peer may return as another process.
async fn until_silent(connection: &Connection, tunnel: &Tunnel) {
    let mut received = 0;
    let mut silent_checks = 0;
    let mut despite_probes = 0;
    while silent_checks < SILENT_CHECKS_MAX && despite_probes < SILENT_CHECKS_DESPITE_PROBES_MAX {
        sleep(SILENCE_CHECK_INTERVAL).await;
        let before = std::mem::replace(&mut received, connection.stats().udp_rx.datagrams);
        if received == before {
            silent_checks += 1;
            despite_probes += u32::from(tunnel.is_peer_responsive());
        } else {
            (silent_checks, despite_probes) = (0, 0);
        }
    }
}

const USE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const SILENCE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The tunnel is replaced no later than a control tunnel closes.
const SILENT_CHECKS_MAX: u32 = 4;
const SILENT_CHECKS_DESPITE_PROBES_MAX: u32 = 3;
const RETURN_INTERVAL: Duration = Duration::from_secs(15);
const ROUTE_CHECK_INTERVAL: Duration = Duration::from_mins(1);
