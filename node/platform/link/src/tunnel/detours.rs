//! The state of detours that all endpoints of a node share: the routes, the limit on forwarding, and pings.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, Guard};
use graticule_node_atomics::Moment;
use graticule_node_mesh::detour::{DetourCause, Echo, Greeting, NodeId, Routes};
use parking_lot::Mutex;
use quinn::udp::Transmit;
use tokio::sync::mpsc;

/// The control runtime sets the routes, and the endpoints follow them.
#[derive(Debug)]
pub struct Detours {
    routes: ArcSwap<Routes>,
    /// Spares a healthy node the look at the routes.
    is_in_use: AtomicBool,
    /// The same for mappings. It stays set, because old tunnels may still send to an alias.
    has_dial_only_peers: AtomicBool,
    /// Control tunnels and pings have their own allowance, so that downloads cannot make peers seem dead.
    allowances: [Allowance; 2],
    forwarded_bytes: AtomicU64,
    dropped_bytes: AtomicU64,
    /// The sockets of the endpoints, by their numbers.
    sockets: ArcSwap<BTreeMap<u8, Weak<dyn MeshSocket>>>,
    events: mpsc::Sender<EchoEvent>,
    receiver: Mutex<Option<mpsc::Receiver<EchoEvent>>>,
}

/// What an endpoint has learned from an echo or a greeting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EchoEvent {
    Pong {
        peer: NodeId,
        token: u64,
        at: Moment,
    },
    /// The detour to the peer has carried a payload of this size.
    Fits {
        peer: NodeId,
        via: NodeId,
        bytes: u16,
    },
    /// The peer's tunnels to this node take a detour.
    InUse {
        peer: NodeId,
        via: NodeId,
        cause: DetourCause,
        rtt: Duration,
    },
    Knock {
        token: u64,
    },
    Greeting(Greeting),
}

/// The socket of an endpoint.
pub(super) trait MeshSocket: Send + Sync {
    /// Sends a ping to the target's endpoint with the same number, directly or through the node `via`.
    fn ping(&self, echo: &Echo, via: Option<NodeId>);

    /// Sends datagrams to their destination, whatever the routes say. What the kernel does not take is lost.
    fn send_as_is(&self, transmit: &Transmit<'_>);
}

/// A rate limit on bytes. It holds the time at which everything that has passed is paid for, in nanoseconds.
#[derive(Debug, Default)]
struct Allowance(AtomicU64);

impl Default for Detours {
    fn default() -> Self {
        let (events, receiver) = mpsc::channel(EVENTS_MAX);
        Self {
            routes: ArcSwap::default(),
            is_in_use: AtomicBool::new(false),
            has_dial_only_peers: AtomicBool::new(false),
            allowances: Default::default(),
            forwarded_bytes: AtomicU64::new(0),
            dropped_bytes: AtomicU64::new(0),
            sockets: ArcSwap::default(),
            events,
            receiver: Mutex::new(Some(receiver)),
        }
    }
}

impl Detours {
    pub fn set_routes(&self, routes: Routes) {
        let has_detours = routes.has_detours();
        self.has_dial_only_peers.fetch_or(routes.has_dial_only_peers(), Relaxed);
        self.routes.store(Arc::new(routes));
        self.is_in_use.store(has_detours, Relaxed);
    }

    pub fn routes(&self) -> Guard<Arc<Routes>> {
        self.routes.load()
    }

    /// Sends a ping between the endpoints with the number `endpoint`, directly or through the node `via`.
    pub fn ping(&self, endpoint: u8, echo: &Echo, via: Option<NodeId>) {
        if let Some(socket) = self.socket(endpoint) {
            socket.ping(echo, via);
        }
    }

    /// Sends a datagram from the endpoint with the number `endpoint` straight to `destination`.
    pub fn send(&self, endpoint: u8, src_ip: Option<IpAddr>, destination: SocketAddr, contents: &[u8]) {
        if let Some(socket) = self.socket(endpoint) {
            socket.send_as_is(&Transmit { destination, ecn: None, contents, segment_size: None, src_ip });
        }
    }

    pub(super) fn socket(&self, endpoint: u8) -> Option<Arc<dyn MeshSocket>> {
        self.sockets.load().get(&endpoint)?.upgrade()
    }

    /// Returns how many workers have bound their ports.
    pub fn workers(&self) -> u8 {
        self.sockets.load().last_key_value().map_or(0, |(endpoint, _)| *endpoint)
    }

    pub(super) fn register(&self, endpoint: u8, socket: &Weak<dyn MeshSocket>) {
        self.sockets.rcu(|sockets| {
            let mut sockets = BTreeMap::clone(sockets);
            sockets.insert(endpoint, Weak::clone(socket));
            sockets
        });
    }

    /// Returns the events to the first caller.
    pub fn take_events(&self) -> Option<mpsc::Receiver<EchoEvent>> {
        self.receiver.lock().take()
    }

    /// Returns how many bytes this node has forwarded for others.
    pub fn forwarded_bytes(&self) -> u64 {
        self.forwarded_bytes.load(Relaxed)
    }

    /// Returns how many it has dropped instead, because of `detours.mbit_max`.
    pub fn dropped_bytes(&self) -> u64 {
        self.dropped_bytes.load(Relaxed)
    }

    #[inline]
    pub(super) fn has_detours(&self) -> bool {
        self.is_in_use.load(Relaxed)
    }

    #[inline]
    pub(super) fn has_dial_only_peers(&self) -> bool {
        self.has_dial_only_peers.load(Relaxed)
    }

    /// An event that finds the queue full is lost, like its datagram could have been.
    pub(super) fn report(&self, event: EchoEvent) {
        let _ = self.events.try_send(event);
    }

    /// The same for an event that anybody could have forged, which leaves half of the queue to the others.
    pub(super) fn report_unauthenticated(&self, event: EchoEvent) {
        if self.events.capacity() > EVENTS_MAX / 2 {
            self.report(event);
        }
    }

    /// Counts a datagram of another node, and returns whether it may be forwarded at the given limit.
    pub(super) fn admit(
        &self,
        bytes: usize,
        is_control: bool,
        bytes_per_second_max: u64,
        now: Moment,
    ) -> bool {
        let rate = if is_control { CONTROL_BYTES_PER_SECOND_MAX } else { bytes_per_second_max };
        let is_admitted =
            self.allowances[usize::from(is_control)].take(bytes.max(CHARGED_BYTES_MIN) as u64, rate, now);
        if is_admitted { &self.forwarded_bytes } else { &self.dropped_bytes }
            .fetch_add(bytes as u64, Relaxed);
        is_admitted
    }
}

impl Allowance {
    fn take(&self, bytes: u64, bytes_per_second: u64, now: Moment) -> bool {
        let now_nanos = now.as_micros().saturating_mul(1_000);
        let price_nanos = bytes * 1_000_000_000 / bytes_per_second.max(1);
        let pay = |paid_at: u64| {
            (paid_at.saturating_sub(now_nanos) < BURST_NANOS)
                .then(|| paid_at.max(now_nanos).saturating_add(price_nanos))
        };
        self.0.try_update(Relaxed, Relaxed, pay).is_ok()
    }
}

/// Returns `address` as a socket of the family of `local` reports and accepts it.
pub(super) fn in_family_of(local: SocketAddr, address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V4(address) if local.is_ipv6() => {
            SocketAddr::from((address.ip().to_ipv6_mapped(), address.port()))
        }
        _ => address,
    }
}

const EVENTS_MAX: usize = 1_024;
/// What the limit allows in this time may pass at once.
const BURST_NANOS: u64 = 100_000_000;
/// 100 Mbit/s.
const CONTROL_BYTES_PER_SECOND_MAX: u64 = 12_500_000;
/// Small datagrams cost nearly as much CPU time as large ones.
const CHARGED_BYTES_MIN: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_cut_to_the_limit_and_leaves_control_tunnels_their_own() {
        let detours = Detours::default();
        for millis in 0..10_000 {
            let now = Moment::from_millis(millis);
            (0..10).for_each(|_| _ = detours.admit(1_000, false, 1_000_000, now));
            assert!(detours.admit(0, true, 1_000_000, now));
        }
        // Ten seconds and the burst of a tenth of one.
        assert!(detours.forwarded_bytes().abs_diff(10_100_000) <= 1_000, "{}", detours.forwarded_bytes());
        assert_eq!(detours.forwarded_bytes() + detours.dropped_bytes(), 100_000_000);
    }
}
