//! Sends and receives probes on a control tunnel, and fetches the exceptions of a peer when they have
//! changed.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip_core::NodeName;
use graticule_node_atomics::{Moment, PeerId};
use graticule_node_base::BodyError;
use graticule_node_mesh::framing::{ExceptionsDecoder, StreamKind};
use graticule_node_mesh::mesh::{Exceptions, Probe, ProbedTunnel, Probing, REST_INTERVAL};
use graticule_node_runtime::task;
use quinn::Connection;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::streams::{exchange, only};
use super::{Link, Mesh, Role};

/// The probing state that all tunnels between this node and one peer share.
#[derive(Debug)]
pub(super) struct PeerProbing {
    pub(super) probing: RefCell<Probing>,
    /// The id of the peer in the tracker, if it is tracked.
    pub(super) peer: Cell<Option<PeerId>>,
    /// The number of the link that has set `peer`. It may have replaced one that is still open.
    target_link: Cell<u64>,
    /// Whether a request for the peer's exceptions is in progress.
    is_fetching_exceptions: Cell<bool>,
    /// Notified when a tunnel is closed, because probes may have to move to another one, and when a rest begins or ends.
    schedule_changed: Notify,
    /// From when the silence since the last probe is an outage.
    outage_from: Cell<Moment>,
    /// When the last outage has ended, in either direction.
    returned_at: Cell<Moment>,
}

impl PeerProbing {
    /// Creates the state between the nodes `own` and `peer` before the first probe.
    pub(super) fn new(own: &NodeName, peer: &NodeName) -> Self {
        let probing = RefCell::new(Probing::new(own, peer));
        Self {
            probing,
            peer: Cell::new(None),
            target_link: Cell::new(0),
            is_fetching_exceptions: Cell::new(false),
            schedule_changed: Notify::new(),
            outage_from: Cell::default(),
            returned_at: Cell::default(),
        }
    }

    /// Returns the state of a new tunnel. A tunnel with [`Role::Target`] sets the id of the peer.
    pub(super) fn tunnel(&self, role: Role, number: u64) -> ProbedTunnel {
        let Role::Target(peer) = role else { return self.probing.borrow_mut().tunnel(false) };
        self.peer.set(Some(peer));
        self.target_link.set(number);
        self.probing.borrow_mut().tunnel(true)
    }

    /// Records a probe, and returns whether it is one of the first after an outage.
    fn heard(&self, probe: &Probe, interval: Duration, now: Moment) -> bool {
        let pause = if interval == REST_INTERVAL { interval } else { Duration::ZERO };
        let was_silent = self.outage_from.replace(now + pause + OUTAGE_MIN) <= now;
        if was_silent || probe.deaf {
            self.returned_at.set(now);
        }
        !probe.deaf && now.since(self.returned_at.get()) < RESUME_TIME
    }

    /// Removes a closed tunnel.
    pub(super) fn ended(&self, link: &Link) {
        self.probing.borrow_mut().ended(&link.probed.borrow());
        if link.number == self.target_link.get() {
            self.peer.set(None);
        }
        self.schedule_changed.notify_waiters();
    }
}

impl Mesh {
    /// Sends, receives and answers probes on a tunnel until it is closed.
    pub(super) async fn serve_probes(self: &Rc<Self>, link: &Rc<Link>) {
        let mut news = self.tracking.news();
        let mut woken = self.tracking.woken();
        let mut was_resting = false;
        loop {
            let is_resting = link.pair.peer.get().is_some_and(|peer| self.tracking.is_resting(peer));
            if std::mem::replace(&mut was_resting, is_resting) && !is_resting {
                link.probed.borrow_mut().wake();
            }
            let schedule_changed = link.pair.schedule_changed.notified();
            let due = self.due(link);
            let now = self.world.clock.now();
            tokio::select! {
                biased;
                () = until(due, now) => {
                    // A probe received on another tunnel in the meantime can have postponed this one.
                    if self.due(link) == due {
                        self.send_probe(link, false);
                    }
                }
                datagram = link.connection.read_datagram() => match datagram {
                    Ok(datagram) => self.handle_datagram(link, datagram),
                    Err(_) => return,
                },
                Ok(()) = news.changed() => {
                    let interval = self.interval(link);
                    let now = self.world.clock.now();
                    link.pair.probing.borrow().news(&mut link.probed.borrow_mut(), interval, now);
                }
                () = schedule_changed => {}
                Ok(()) = woken.changed() => {}
            }
        }
    }

    fn due(&self, link: &Link) -> Option<Moment> {
        link.pair.probing.borrow().due(&link.probed.borrow(), self.interval(link))
    }

    fn interval(&self, link: &Link) -> Duration {
        self.tracking.pair_interval(link.pair.peer.get(), &link.pair.probing.borrow())
    }

    fn send_probe(&self, link: &Link, at_once: bool) {
        let peer = link.pair.peer.get();
        let now = self.world.clock.now();
        let report = self.tracking.report();
        let mut probing = link.pair.probing.borrow_mut();
        let mut tunnel = link.probed.borrow_mut();
        let probe = probing.next(&mut tunnel, at_once, peer.is_some(), report, now);
        let may_rest = self.tracking.may_rest(peer);
        let probe = Probe { deaf: peer.is_some_and(|peer| self.tracking.is_silent(peer)), may_rest, ..probe };
        if let Some(peer) = peer {
            self.tracking.probe_sent(peer, probe.seq);
        }
        // If sending fails, the tunnel is closed or its peer soon becomes suspect, so there is nothing
        // to do here.
        if let Ok(datagram) = probe.encode() {
            let _ = link.connection.send_datagram(datagram);
        }
        if let Some((peer, loss)) = peer.zip(link.loss.measure(&link.connection, may_rest, now)) {
            self.tracking.set_loss(peer, loss);
        }
    }

    fn handle_datagram(self: &Rc<Self>, link: &Rc<Link>, datagram: Bytes) {
        let probe = match Probe::decode(datagram) {
            Ok(probe) => probe,
            Err(error) => return tracing::debug!(node = %link.peer.node, %error, "received an invalid probe"),
        };
        let now = self.world.clock.now();
        let were_rare = self.interval(link) == REST_INTERVAL;
        let answers = {
            let mut probing = link.pair.probing.borrow_mut();
            let mut tunnel = link.probed.borrow_mut();
            if !probing.admits(&mut tunnel, &probe, now) {
                return;
            }
            probing.received(&mut tunnel, &probe, now)
        };
        // Before the answer is sent, so that it does not report this peer as silent.
        if let Some(peer) = link.pair.peer.get() {
            self.tracking.handle_probe(peer, &probe);
        }
        let interval = self.interval(link);
        self.shared.cache.update_absences(|absences| absences.heard(&link.peer.node, interval, now));
        if link.pair.heard(&probe, interval, now) {
            self.shared.paths.resume(&link.peer.node);
        }
        if were_rare != (interval == REST_INTERVAL) {
            link.pair.schedule_changed.notify_waiters();
        }
        if answers {
            self.send_probe(link, true);
        }
        let Some(peer) = link.pair.peer.get() else { return };
        if self.tracking.wants_exceptions(peer) && !link.pair.is_fetching_exceptions.replace(true) {
            task::spawn_detached("exceptions", Rc::clone(self).ask_for_exceptions(peer, Rc::clone(link)));
        }
    }

    async fn ask_for_exceptions(self: Rc<Self>, peer: PeerId, link: Rc<Link>) {
        match exceptions(&link.connection).await {
            Ok(exceptions) => self.tracking.set_exceptions(peer, exceptions),
            Err(error) => {
                tracing::debug!(node = %link.peer.node, %error, "cannot fetch the exceptions of a peer");
            }
        }
        if self.tracking.wants_exceptions(peer) {
            // A later probe triggers the next request, but not before this delay.
            sleep(ASK_INTERVAL).await;
        }
        link.pair.is_fetching_exceptions.set(false);
    }
}

async fn exceptions(connection: &Connection) -> Result<Exceptions, BodyError> {
    let bytes = exchange(connection, StreamKind::Exceptions, &[], EXCEPTIONS_BYTES_MAX).await?;
    only(ExceptionsDecoder::new(), bytes)
}

/// Waits until `due`, or forever if it is `None`.
async fn until(due: Option<Moment>, now: Moment) {
    match due {
        Some(due) => sleep(due.since(now)).await,
        None => std::future::pending().await,
    }
}

/// After a shorter silence, the timers of QUIC are still short.
const OUTAGE_MIN: Duration = Duration::from_millis(600);
/// How long request tunnels are prompted to send, in case the first packets are lost.
const RESUME_TIME: Duration = Duration::from_secs(2);
/// The delay after a request that did not return the current exceptions.
const ASK_INTERVAL: Duration = Duration::from_millis(250);
/// The maximum size of all exceptions of a peer.
const EXCEPTIONS_BYTES_MAX: usize = 64 * 1024;
