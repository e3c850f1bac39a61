//! One worker's tunnels to its peers.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use graticule_node_atomics::{Moment, PeerId};
use graticule_node_link::tunnel::{Backlog, CONNECTION_STREAMS_MAX, Session};
use graticule_node_mesh::mesh::{self, Condition, PeerState, PeerUse};
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::Task;
use graticule_node_runtime::world::Clock;
use graticule_node_state::{NodeState, PeerReports, PeerTarget};
use quinn::Connection;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::time_limit::SpareTimers;

/// A tunnel of one worker to one worker of a peer.
#[derive(Debug)]
pub struct Tunnel {
    /// The peer at the other end.
    pub target: PeerTarget,
    session: RefCell<Option<Rc<Session>>>,
    backlog: Backlog,
    in_flight: Cell<u32>,
    /// Each forwarded connection holds a clone.
    connections: Rc<()>,
    lowest_rtt: Cell<Duration>,
    /// If the peer is suspect: until when it is awaited.
    awaited_until: Cell<Option<Moment>>,
    /// Also notified when the connection is removed.
    turned_suspect: Notify,
    reachable: Cell<bool>,
    turned_reachable: Notify,
    turned_connected: Notify,
    /// See [`PeerState::is_unconfirmed`].
    is_unconfirmed: Cell<bool>,
    turned_confirmed: Notify,
    /// See [`PeerState::unused_for`].
    unused_for: Cell<Duration>,
    timers: SpareTimers,
}

impl Tunnel {
    /// Creates a tunnel without a connection. `backlog` tracks the readers of its responses.
    pub fn new(target: PeerTarget, backlog: Backlog) -> Self {
        Self {
            lowest_rtt: Cell::new(target.expected_rtt),
            target,
            session: RefCell::default(),
            backlog,
            in_flight: Cell::new(0),
            connections: Rc::default(),
            awaited_until: Cell::new(None),
            turned_suspect: Notify::new(),
            reachable: Cell::new(false),
            turned_reachable: Notify::new(),
            turned_connected: Notify::new(),
            is_unconfirmed: Cell::new(false),
            turned_confirmed: Notify::new(),
            unused_for: Cell::default(),
            timers: SpareTimers::default(),
        }
    }

    pub fn connection(&self) -> Option<Connection> {
        self.session().map(|session| session.connection().clone())
    }

    /// Returns the session, if there is a connection.
    pub fn session(&self) -> Option<Rc<Session>> {
        self.session.borrow().clone()
    }

    pub fn is_connected(&self) -> bool {
        self.session.borrow().is_some()
    }

    /// Sets a new connection, or removes one that has ended.
    pub fn set_connection(&self, connection: Option<Connection>) {
        match &connection {
            Some(connection) => self.lowest_rtt.set(connection.rtt()),
            None => self.turned_suspect.notify_waiters(),
        }
        self.session.replace(connection.map(Session::start));
        self.turned_connected.notify_waiters();
    }

    /// Waits for a connection.
    pub(super) async fn connected(&self) -> Rc<Session> {
        loop {
            let turned = self.turned_connected.notified();
            if let Some(session) = self.session() {
                return session;
            }
            turned.await;
        }
    }

    /// Waits for another connection than that of `earlier`.
    pub(super) async fn successor_of(&self, earlier: &Rc<Session>) -> Rc<Session> {
        loop {
            let turned = self.turned_connected.notified();
            if let Some(session) = self.session().filter(|session| !Rc::ptr_eq(session, earlier)) {
                return session;
            }
            turned.await;
        }
    }

    /// Completes when the control side has reached the peer again since the last call, so another dial
    /// may succeed.
    pub async fn reachable_again(&self) {
        self.turned_reachable.notified().await;
    }

    /// Returns the number of requests whose response has not ended.
    pub fn in_flight(&self) -> u32 {
        self.in_flight.get()
    }

    /// Counts one request until the guard is dropped.
    pub fn enter(self: &Rc<Self>) -> TunnelGuard {
        self.in_flight.set(self.in_flight.get() + 1);
        TunnelGuard { tunnel: Rc::clone(self), session: None }
    }

    /// Counts a forwarded connection until the result is dropped. Returns `None` if the tunnel carries too many.
    pub(super) fn enter_connection(&self) -> Option<Rc<()>> {
        (Rc::strong_count(&self.connections) <= CONNECTION_STREAMS_MAX as usize)
            .then(|| Rc::clone(&self.connections))
    }

    /// Returns the number of requests and forwarded connections.
    fn streams(&self) -> u32 {
        self.in_flight() + Rc::strong_count(&self.connections) as u32 - 1
    }

    pub(super) fn backlog(&self) -> &Backlog {
        &self.backlog
    }

    /// Records that the peer responded at `now` to data sent at `sent`, which updates the lowest
    /// round-trip time.
    pub fn answered(&self, sent: Moment, now: Moment) {
        self.lowest_rtt.set(self.lowest_rtt.get().min(now.since(sent)).max(RTT_MIN));
    }

    /// Returns how long `accepted` may take before the peer is suspect.
    pub fn acceptance_timeout(&self) -> Duration {
        mesh::acceptance_timeout(self.lowest_rtt.get())
    }

    /// Returns timers for the requests in this tunnel.
    pub(super) fn timers(&self) -> &SpareTimers {
        &self.timers
    }

    pub(crate) fn is_suspect(&self) -> bool {
        self.awaited_until.get().is_some()
    }

    /// Returns whether the peer answers the probes of the control runtime.
    pub fn is_peer_responsive(&self) -> bool {
        self.reachable.get() && !self.is_suspect()
    }

    /// Completes when the peer is suspect, at once if it already is.
    pub async fn suspected(&self) {
        while !self.is_suspect() {
            self.turned_suspect.notified().await;
        }
    }

    /// Completes when the peer is suspect, or the connection has ended or was given up as silent.
    pub(super) async fn interrupted(&self) {
        if !self.is_suspect() && self.session.borrow().is_some() {
            self.turned_suspect.notified().await;
        }
    }

    /// Returns whether the peer has been suspect for so long that no request waits for it.
    pub(super) fn is_given_up(&self, now: Moment) -> bool {
        self.awaited_until.get().is_some_and(|until| until <= now)
    }

    /// Completes when the peer [is given up](Self::is_given_up), even if it has become unreachable meanwhile.
    pub(super) async fn given_up(&self, clock: &dyn Clock) {
        while !self.is_given_up(clock.now()) {
            match self.awaited_until.get() {
                Some(until) => {
                    tokio::time::sleep(until.since(clock.now())).await;
                    if !self.reachable.get() {
                        return;
                    }
                }
                None => self.suspected().await,
            }
        }
    }

    /// Tells the control runtime that the peer is used, unless it has just been told. Returns whether it did.
    #[inline]
    pub(crate) fn report_use(&self, reports: &PeerReports) -> bool {
        let is_due = self.unused_for.get() >= USE_REPORT_INTERVAL;
        if is_due {
            self.unused_for.take();
            reports.report_use(self.target.id, PeerUse::Current);
        }
        is_due
    }

    /// Returns whether the peer was probed so rarely that it may have been dead for seconds.
    pub(crate) fn is_unconfirmed(&self) -> bool {
        self.is_unconfirmed.get()
    }

    /// Waits until the peer answers the probe that [`report_use`](Self::report_use) has caused, and returns whether it has.
    /// A suspect peer is awaited only by a request that can go nowhere else.
    pub(crate) async fn until_confirmed(&self, clock: &dyn Clock, may_leave: impl Fn() -> bool) -> bool {
        let confirmed = async {
            while self.is_unconfirmed() {
                self.turned_confirmed.notified().await;
            }
        };
        let giving_up = async {
            self.suspected().await;
            tokio::time::sleep(SUSPICIONS_SPREAD).await;
            if !may_leave() {
                self.given_up(clock).await;
            }
        };
        // The control runtime is late, or a busy link drops the probes while it carries requests.
        let late = async {
            loop {
                tokio::time::sleep(self.acceptance_timeout() + CONFIRMATION_DELAY_MAX).await;
                if !self.is_suspect() {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = confirmed => self.reachable.get(),
            () = giving_up => false,
            () = late => self.is_peer_responsive(),
        }
    }

    pub(super) fn set_state(&self, peer: &PeerState) {
        self.unused_for.set(peer.unused_for);
        if self.is_unconfirmed.replace(peer.is_unconfirmed) && !peer.is_unconfirmed {
            self.turned_confirmed.notify_waiters();
        }
        // The path has become longer, for example by a detour.
        if let Some(rtt) = peer.rtt
            && rtt > self.lowest_rtt.get() * 3 / 2
        {
            self.lowest_rtt.set(rtt);
        }
        let reachable = peer.condition != Condition::Unreachable;
        let is_suspect = peer.condition == Condition::Suspect;
        let was_suspect = self.is_suspect();
        self.awaited_until.set(is_suspect.then(|| peer.awaited_until.unwrap_or_default()));
        if is_suspect && !was_suspect {
            self.turned_suspect.notify_waiters();
        }
        if reachable && !self.reachable.replace(reachable) {
            self.turned_reachable.notify_one();
        }
        self.reachable.set(reachable);
    }
}

/// Counts one request in flight.
#[derive(Debug)]
pub struct TunnelGuard {
    tunnel: Rc<Tunnel>,
    session: Option<Rc<Session>>,
}

impl TunnelGuard {
    /// Returns the backlog that tracks the reader of the response.
    pub(super) fn backlog(&self) -> &Backlog {
        &self.tunnel.backlog
    }

    /// Keeps the request's session in use, even if the tunnel gets another one.
    pub(super) fn hold(&mut self, session: &Rc<Session>) {
        self.session = Some(Rc::clone(session));
    }
}

impl Drop for TunnelGuard {
    fn drop(&mut self) {
        self.tunnel.in_flight.set(self.tunnel.in_flight.get().saturating_sub(1));
    }
}

/// A tunnel, and the task that maintains it.
type MaintainedTunnel = (Rc<Tunnel>, Task);

/// All tunnels of one worker, by [`PeerId`]. It can have [several](mesh::tunnel_numbers) to one peer.
#[derive(Debug)]
pub struct Tunnels {
    by_peer: RefCell<Vec<Vec<MaintainedTunnel>>>,
    /// When this worker first needed a tunnel to a node of its own region.
    neighbours_needed_at: OnceCell<Instant>,
    backlog: Backlog,
}

impl Tunnels {
    /// Creates an empty set. `backlog` tracks the readers of responses.
    pub fn new(backlog: Backlog) -> Self {
        Self { by_peer: RefCell::default(), neighbours_needed_at: OnceCell::new(), backlog }
    }

    /// Returns the tunnel for the next request to a peer. It is connected if any is.
    ///
    /// A few requests all take the first one, where they share packets and a congestion window that is already open.
    pub fn get(&self, peer: PeerId) -> Option<Rc<Tunnel>> {
        let by_peer = self.by_peer.borrow();
        let tunnels = by_peer.get(peer.0 as usize)?.iter().map(|(tunnel, _)| tunnel);
        tunnels.min_by_key(|tunnel| (!tunnel.is_connected(), tunnel.streams() / STREAMS_PER_STEP)).cloned()
    }

    /// Asks for tunnels to the nodes of this region, which most nodes never need. Returns the time of the first call.
    pub(crate) fn dial_neighbours(&self, shared: &NodeState) -> Instant {
        *self.neighbours_needed_at.get_or_init(|| {
            shared.needs_neighbours.send_replace(true);
            Instant::now()
        })
    }

    /// Waits for the tunnel to a node of this region, if these tunnels are only now being dialled.
    pub(crate) async fn await_neighbour(&self, shared: &NodeState, peer: PeerId) {
        let deadline = self.dial_neighbours(shared) + NEIGHBOUR_DIAL_TIMEOUT;
        while self.get(peer).is_none_or(|tunnel| !tunnel.is_connected()) && Instant::now() < deadline {
            tokio::time::sleep(NEIGHBOUR_POLL_INTERVAL).await;
        }
    }

    /// Returns the number of requests in flight to a peer.
    pub fn in_flight(&self, peer: PeerId) -> u32 {
        let tunnels = self.by_peer.borrow();
        tunnels.get(peer.0 as usize).into_iter().flatten().map(|(tunnel, _)| tunnel.in_flight()).sum()
    }

    /// Keeps exactly the tunnels to `targets`, for worker number `worker` of `workers`. `keep` starts the task that maintains
    /// a new tunnel, and gets its number.
    pub fn retarget(
        &self,
        targets: &[PeerTarget],
        worker: u16,
        workers: u16,
        keep: impl Fn(Rc<Tunnel>, u16) -> Task,
    ) {
        let mut by_peer = self.by_peer.borrow_mut();
        let size = targets.iter().map(|target| target.id.0 as usize + 1).max().unwrap_or(0);
        let mut next: Vec<_> = (0..size).map(|_| Vec::new()).collect();
        for target in targets {
            let at = target.id.0 as usize;
            let old = by_peer.get_mut(at).map_or_default(std::mem::take);
            let start = |number| {
                let tunnel = Rc::new(Tunnel::new(target.clone(), self.backlog.clone()));
                (Rc::clone(&tunnel), keep(tunnel, number))
            };
            let is_unchanged = old.first().is_some_and(|(old, _)| old.target == *target);
            next[at] = if is_unchanged {
                old
            } else {
                mesh::tunnel_numbers(worker, workers, target.workers).map(start).collect()
            };
        }
        *by_peer = next;
    }

    /// Updates which peers are suspect, and which are reachable.
    pub fn refresh(&self, snapshot: &Snapshot) {
        let by_peer = self.by_peer.borrow();
        for peer in snapshot.mesh.regions.iter().flat_map(|region| &region.peers) {
            for (tunnel, _) in by_peer.get(peer.id.0 as usize).into_iter().flatten() {
                tunnel.set_state(peer);
            }
        }
    }

    /// Reports the use of peers that get no new requests, but have long responses or connections.
    pub fn report_open_streams(&self, reports: &PeerReports) {
        for (tunnel, _) in self.by_peer.borrow().iter().flatten() {
            if tunnel.streams() > 0 && tunnel.unused_for.get() >= STREAM_REPORT_INTERVAL {
                tunnel.report_use(reports);
            }
        }
    }
}

/// How many streams a tunnel gets before the next one to the same peer has its turn.
const STREAMS_PER_STEP: u32 = 4;
const NEIGHBOUR_DIAL_TIMEOUT: Duration = Duration::from_secs(1);
const NEIGHBOUR_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often a request reports that its region is used.
const USE_REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The same for open streams. It is longer, because only a new request can name the region that it would use next.
const STREAM_REPORT_INTERVAL: Duration = Duration::from_secs(10);
/// The nodes of a dead region are woken together, and become suspect within this time. A request that left sooner would
/// spend its attempts on them.
const SUSPICIONS_SPREAD: Duration = Duration::from_millis(10);
/// How long a peer that is not suspect may take to be confirmed.
const CONFIRMATION_DELAY_MAX: Duration = Duration::from_millis(1_500);
/// Shorter round trips say nothing about the network.
const RTT_MIN: Duration = Duration::from_micros(50);
