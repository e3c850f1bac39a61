//! Drives the tracker of peers: feeds it with time, probes and reports, and publishes the resulting mesh
//! state.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::{Moment, PeerId};
use graticule_node_link::tunnel::Paths;
use graticule_node_mesh::detour::{Detour, Standing};
use graticule_node_mesh::mesh::{
    Condition, Exceptions, MeshEvent, MeshState, Peer, Probe, Probing, Report, Tracker, TunnelStatus,
};
use graticule_node_policy::policy::{Fleet, TenantId};
use graticule_node_runtime::world::World;
use graticule_node_state::{NodeState, PeerTarget};
use tokio::sync::{Notify, mpsc, watch};

use super::traffic::TrafficMeter;

/// The tracker with its clock. It belongs to the control runtime.
#[derive(Debug)]
pub struct Tracking {
    world: World,
    tracker: RefCell<Tracker>,
    paths: Arc<Paths>,
    traffic: RefCell<TrafficMeter>,
    touched: Notify,
    report: Cell<Report>,
    exceptions: RefCell<Exceptions>,
    /// Changed when a probe should be sent to peers immediately.
    news: watch::Sender<()>,
    /// Changed when the rest of a peer has ended.
    woken: watch::Sender<()>,
    load: Cell<f32>,
    targets: RefCell<BTreeMap<PeerId, (PeerTarget, Option<Outage>)>>,
    /// The share of packets that were lost on the way to each kept peer.
    losses: RefCell<BTreeMap<PeerId, f32>>,
    detours: RefCell<BTreeMap<NodeName, Detour>>,
    /// The address to show for each dial-only peer, instead of its alias.
    dial_only: RefCell<BTreeMap<NodeName, SocketAddr>>,
    condition_changed: Notify,
    tunnels: watch::Sender<Arc<Vec<TunnelStatus>>>,
    /// Whether `tunnels` lacks changes of `targets`, `losses`, `detours` or `dial_only`.
    unpublished: Cell<bool>,
}

/// Why there is no tunnel to a peer.
#[derive(Debug)]
pub struct Outage {
    pub reason: String,
    /// Whether the peer has not responded at all.
    pub is_silent: bool,
}

impl Tracking {
    /// Creates a tracker without peers. `report` and `exceptions` are the state that this node reports
    /// to peers.
    pub fn new(
        world: World,
        paths: Arc<Paths>,
        here: &RegionName,
        fleet: &Fleet,
        report: Report,
        exceptions: Exceptions,
    ) -> Self {
        let tracker = RefCell::new(Tracker::new(here, fleet, world.clock.now()));
        Self {
            world,
            tracker,
            paths,
            traffic: RefCell::default(),
            touched: Notify::new(),
            report: Cell::new(report),
            exceptions: RefCell::new(exceptions),
            news: watch::Sender::default(),
            woken: watch::Sender::default(),
            load: Cell::new(0.0),
            targets: RefCell::default(),
            losses: RefCell::default(),
            detours: RefCell::default(),
            dial_only: RefCell::default(),
            condition_changed: Notify::new(),
            tunnels: watch::Sender::new(Arc::default()),
            unpublished: Cell::new(false),
        }
    }

    /// Returns the status of the tunnels that this node maintains.
    pub fn tunnels(&self) -> watch::Receiver<Arc<Vec<TunnelStatus>>> {
        self.tunnels.subscribe()
    }

    /// Returns the report that this node sends to peers, with the current load.
    pub fn report(&self) -> Report {
        Report { load: self.load.get(), ..self.report.get() }
    }

    /// Returns the tenants that this node has no healthy backend for.
    pub fn exceptions(&self) -> Exceptions {
        self.exceptions.borrow().clone()
    }

    /// Returns a receiver that changes when a probe should be sent to peers immediately.
    pub fn news(&self) -> watch::Receiver<()> {
        self.news.subscribe()
    }

    /// Returns a receiver that changes when the rest of a peer has ended.
    pub(super) fn woken(&self) -> watch::Receiver<()> {
        self.woken.subscribe()
    }

    /// See [`Tracker::set_sparing`].
    pub(super) fn set_sparing(&self, is_sparing: bool) {
        if self.tracker.borrow().is_sparing() != is_sparing {
            self.touch(|tracker, now| tracker.set_sparing(is_sparing, now));
        }
    }

    /// Returns whether this node keeps a tunnel to `node`, or tries to.
    pub(super) fn is_kept(&self, node: &NodeName) -> bool {
        self.targets.borrow().values().any(|(target, _)| target.node == *node)
    }

    /// Sets the state that this node reports to peers, and sends it immediately if it has changed.
    pub fn set_report(&self, report: Report, exceptions: Exceptions) {
        self.exceptions.replace(exceptions);
        if self.report.replace(report) != report {
            self.news.send_replace(());
        }
    }

    /// Sets this node's own load.
    pub(crate) fn set_load(&self, load: f32) {
        self.load.set(load);
        self.tracker.borrow_mut().set_own_load(load);
    }

    /// Updates the regions, whose indices can change. Returns the mesh state with the new indices.
    pub fn set_fleet(&self, fleet: &Fleet) -> Arc<MeshState> {
        let mut tracker = self.tracker.borrow_mut();
        tracker.set_fleet(fleet, self.world.clock.now());
        tracker.poll_state().unwrap_or_else(|| Arc::clone(tracker.state()))
    }

    /// Adds a peer if it is new, and returns its id, or `None` if too many are tracked.
    pub fn add(&self, node: &NodeName, region: &RegionName) -> Option<PeerId> {
        self.tracker.borrow_mut().add(node, region)
    }

    /// Lists a peer to which a tunnel is maintained.
    pub fn keep(&self, target: &PeerTarget) {
        let outage = Outage { reason: "not dialled yet".to_owned(), is_silent: false };
        self.targets.borrow_mut().insert(target.id, (target.clone(), Some(outage)));
        self.unpublished.set(true);
        self.touched.notify_one();
    }

    pub fn remove(&self, peer: PeerId) {
        self.targets.borrow_mut().remove(&peer);
        self.losses.borrow_mut().remove(&peer);
        self.unpublished.set(true);
        self.touch(|tracker, _| tracker.remove(peer));
    }

    /// Records that the tunnel to a peer is established.
    pub fn connected(&self, peer: PeerId) {
        self.set_outage(peer, None);
        self.touch(|tracker, now| tracker.connected(peer, now));
    }

    /// Records why there is no tunnel to a peer.
    pub fn disconnected(&self, peer: PeerId, outage: Outage) {
        self.set_outage(peer, Some(outage));
        self.touch(|tracker, now| tracker.disconnected(peer, now));
    }

    /// Records that a probe was sent.
    pub fn probe_sent(&self, peer: PeerId, seq: u64) {
        self.feed_tracker(|tracker, now| tracker.probe_sent(peer, seq, now));
    }

    pub(super) fn handle_probe(&self, peer: PeerId, probe: &Probe) {
        self.read_acknowledgements(peer);
        self.feed_tracker(|tracker, now| tracker.received(peer, probe, now));
    }

    /// Sets the share of packets that were lost on the way to a peer.
    pub(crate) fn set_loss(&self, peer: PeerId, loss: f32) {
        let before = self.losses.borrow_mut().insert(peer, loss);
        if before != Some(loss) {
            self.unpublished.set(true);
            self.touched.notify_one();
        }
    }

    /// Returns what the selection of paths needs to know of each kept peer.
    pub(super) fn standings(&self) -> Vec<(PeerTarget, Condition, Standing)> {
        let tracker = self.tracker.borrow();
        let losses = self.losses.borrow();
        let standing = |(target, _): &(PeerTarget, _)| {
            let peer = tracker.peer(target.id)?;
            let standing = Standing {
                is_failing: matches!(peer.condition(), Condition::Suspect | Condition::Unreachable),
                rtt: peer.rtt().unwrap_or(target.expected_rtt),
                loss: losses.get(&target.id).copied().unwrap_or_default(),
                ..Standing::default()
            };
            Some((target.clone(), peer.condition(), standing))
        };
        self.targets.borrow().values().filter_map(standing).collect()
    }

    /// Waits until the condition of a peer has changed. Only one task may wait.
    pub(super) async fn condition_changed(&self) {
        self.condition_changed.notified().await;
    }

    /// Sets the detours that the status of tunnels shows.
    pub(super) fn set_detours(&self, detours: BTreeMap<NodeName, Detour>) {
        self.detours.replace(detours);
        self.unpublished.set(true);
        self.touched.notify_one();
    }

    /// Sets the dial-only peers, with the addresses that the status of tunnels shows.
    pub(super) fn set_dial_only(&self, addresses: BTreeMap<NodeName, SocketAddr>) {
        self.dial_only.replace(addresses);
        self.unpublished.set(true);
        self.touched.notify_one();
    }

    /// Records that the tunnels to `node` have changed to a detour with this round trip.
    pub(super) fn detoured(&self, node: &NodeName, rtt: Duration) {
        let peer = self
            .targets
            .borrow()
            .values()
            .find(|(target, _)| target.node == *node)
            .map(|(target, _)| target.id);
        if let Some(peer) = peer {
            self.touch(|tracker, now| tracker.detoured(peer, rtt, now));
            self.news.send_replace(());
        }
    }

    /// Returns whether the exceptions of a peer have changed and must be fetched.
    pub fn wants_exceptions(&self, peer: PeerId) -> bool {
        self.tracker.borrow().peer(peer).is_some_and(Peer::wants_exceptions)
    }

    /// Sets the exceptions of a peer.
    pub fn set_exceptions(&self, peer: PeerId, exceptions: Exceptions) {
        self.feed_tracker(|tracker, now| tracker.set_exceptions(peer, exceptions, now));
    }

    /// Returns whether a peer has been silent for too long.
    pub fn is_silent(&self, peer: PeerId) -> bool {
        let now = self.world.clock.now();
        self.tracker.borrow().peer(peer).is_some_and(|peer| peer.is_silent(now))
    }

    /// Returns the interval of frequent probes to a peer, or `None` if it is not tracked.
    pub fn probe_interval(&self, peer: PeerId) -> Option<Duration> {
        self.tracker.borrow().peer(peer).map(Peer::probe_interval)
    }

    /// Returns the current interval between probes to a node, which is `peer` if it is tracked.
    pub(super) fn pair_interval(&self, peer: Option<PeerId>, probing: &Probing) -> Duration {
        let tracker = self.tracker.borrow();
        probing.interval(peer.and_then(|peer| tracker.peer(peer)))
    }

    /// Returns whether this node can do with rare probes of a node, which is `peer` if it is tracked.
    pub(super) fn may_rest(&self, peer: Option<PeerId>) -> bool {
        let tracker = self.tracker.borrow();
        tracker.is_sparing() && !peer.and_then(|peer| tracker.peer(peer)).is_some_and(Peer::is_needed)
    }

    /// See [`Peer::is_resting`].
    pub(super) fn is_resting(&self, peer: PeerId) -> bool {
        self.tracker.borrow().peer(peer).is_some_and(Peer::is_resting)
    }

    /// Updates the tracker, and wakes its task only if the state has changed. Hundreds of probes arrive
    /// each second, and nearly all of them only postpone deadlines, which are later than the tracker's
    /// next update.
    fn feed_tracker(&self, input: impl FnOnce(&mut Tracker, Moment)) {
        let mut tracker = self.tracker.borrow_mut();
        input(&mut tracker, self.world.clock.now());
        if tracker.has_updates() {
            self.touched.notify_one();
        }
    }

    fn touch(&self, input: impl FnOnce(&mut Tracker, Moment)) {
        input(&mut self.tracker.borrow_mut(), self.world.clock.now());
        self.touched.notify_one();
    }

    /// Tells the tracker when the workers last received an acknowledgement from `peer`.
    fn read_acknowledgements(&self, peer: PeerId) {
        let latest = |node: &NodeName| Some(self.world.clock.now() - self.paths.since_acknowledgement(node)?);
        self.tracker.borrow_mut().acknowledged(peer, latest);
    }

    fn set_outage(&self, peer: PeerId, outage: Option<Outage>) {
        if let Some((_, known)) = self.targets.borrow_mut().get_mut(&peer) {
            *known = outage;
            self.unpublished.set(true);
        }
    }

    /// Waits for the tracker's next timeout and handles it.
    async fn timeout(&self) {
        let deadline = self.tracker.borrow().poll_timeout();
        let now = self.world.clock.now();
        let Some(deadline) = deadline else { return std::future::pending().await };
        tokio::time::sleep(deadline.since(now)).await;
        let now = self.world.clock.now();
        let overdue = self.tracker.borrow().overdue(now);
        for peer in overdue {
            self.read_acknowledgements(peer);
        }
        self.tracker.borrow_mut().handle_timeout(now, now.since(deadline));
        self.traffic.borrow_mut().update(&self.paths, now);
    }

    /// Publishes changes and logs events.
    fn flush(&self, shared: &NodeState) {
        let mut tracker = self.tracker.borrow_mut();
        let state = tracker.poll_state();
        while let Some(event) = tracker.poll_event() {
            log(&event);
            self.condition_changed.notify_one();
            if let MeshEvent::PeerSuspected { .. } = event {
                // The peer may still receive from this node, and learns from the probe that it is not
                // heard.
                self.news.send_replace(());
            }
        }
        if tracker.take_woken() {
            self.woken.send_replace(());
        }
        let news = self.unpublished.take() || state.is_some();
        if let Some(state) = state {
            shared.update(|snapshot| snapshot.mesh = state);
        }
        if news {
            self.tunnels.send_replace(Arc::new(self.statuses(&tracker)));
        }
    }

    fn statuses(&self, tracker: &Tracker) -> Vec<TunnelStatus> {
        let losses = self.losses.borrow();
        let status = |(id, (target, outage)): (&PeerId, &(PeerTarget, Option<Outage>))| {
            let peer = tracker.peer(*id);
            let mapped = self.dial_only.borrow().get(&target.node).copied();
            TunnelStatus {
                id: *id,
                node: target.node.clone(),
                region: target.region.clone(),
                address: mapped.unwrap_or(target.base),
                is_dial_only: mapped.is_some(),
                reason: outage.as_ref().map(|outage| outage.reason.clone()),
                is_silent: outage.as_ref().is_some_and(|outage| outage.is_silent),
                rtt: peer.and_then(Peer::rtt),
                loss: losses.get(id).copied(),
                traffic: self.traffic.borrow().of(&target.node),
                load: peer.and_then(Peer::load).unwrap_or_default(),
                detour: self.detours.borrow().get(&target.node).cloned(),
            }
        };
        self.targets.borrow().iter().map(status).collect()
    }
}

/// Drives `tracking` until the future is dropped. `refusals` are the refusals of peers that workers
/// receive.
pub async fn run(
    tracking: Rc<Tracking>,
    shared: Arc<NodeState>,
    mut refusals: mpsc::Receiver<(PeerId, TenantId)>,
) {
    loop {
        tokio::select! {
            biased;
            () = tracking.timeout() => {}
            () = tracking.touched.notified() => {}
            () = shared.peers.suspected() => {
                for (peer, sent) in shared.peers.take_suspects() {
                    tracking.read_acknowledgements(peer);
                    tracking.touch(|tracker, now| tracker.request_timed_out(peer, sent, now));
                }
            }
            () = shared.peers.used() => {
                for (peer, how) in shared.peers.take_uses() {
                    tracking.touch(|tracker, now| tracker.used(peer, how, now));
                }
            }
            Some((peer, tenant)) = refusals.recv() => {
                tracking.touch(|tracker, now| tracker.refused(peer, &tenant, now));
            }
        }
        tracking.flush(&shared);
    }
}

fn log(event: &MeshEvent) {
    match event {
        MeshEvent::PeerConnected { node } => tracing::info!(%node, "peer connected"),
        MeshEvent::PeerDisconnected { node } => tracing::warn!(%node, "peer disconnected"),
        MeshEvent::PeerLeft { node } => tracing::info!(%node, "peer has left"),
        MeshEvent::PeerSuspected { node, after } => {
            tracing::warn!(%node, after_ms = after.as_millis() as u64, "peer suspected: it leaves something unanswered");
        }
        MeshEvent::PeerTrusted { node } => tracing::info!(%node, "peer trusted again"),
        MeshEvent::PeerDraining { node } => tracing::info!(%node, "peer is draining"),
        MeshEvent::PeerUndrained { node } => tracing::info!(%node, "peer is no longer draining"),
        MeshEvent::RegionReached { region } => tracing::info!(%region, "region reached"),
        MeshEvent::RegionLost { region } => {
            tracing::warn!(%region, "region lost: none of its nodes is reachable");
        }
        MeshEvent::EventsLost { count } => tracing::warn!(count, "mesh events were dropped"),
    }
}

#[cfg(test)]
mod tests;
