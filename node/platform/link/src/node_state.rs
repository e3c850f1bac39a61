//! The state that the workers and the control runtime of a node share.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_base::Moment;
use graticule_node_base::shared::{Drain, InFlightGauges, RejectionCounts, Suspects};
use graticule_node_http::frame_meter::FloodCounts;
use graticule_node_mesh::mesh::PeerId;
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::pool::PoolEventCounts;
use graticule_node_routing::slots::SharedSlots;
use tokio::sync::{Notify, mpsc, watch};

use crate::tunnel::{AbortedStreamCount, Paths, ShutdownReason};

mod access_log_buffer;
mod accounting;
mod drain_control;
mod issuer_keys;
mod lease_control;
mod liveness;
mod reloads;
mod request_tails;
mod span_sender;

pub use access_log_buffer::{AccessLogBuffer, LogMessage};
pub use accounting::{Accounting, UsageQueue};
pub use drain_control::DrainControl;
pub use issuer_keys::{Issuer, IssuerKeys, IssuerTable};
pub use lease_control::{LeaseControl, LeaseStatus};
pub use liveness::WorkerLiveness;
pub use reloads::{ReloadRefusal, Reloadable, Reloads};
pub use request_tails::{RequestTails, TailReader, TailRecord};
pub use span_sender::{Span, SpanCounts, SpanSender, parent_span};

/// The state that all runtimes of a node share: a snapshot, atomics and bounded queues.
#[derive(Debug)]
pub struct NodeState {
    snapshot: ArcSwap<Snapshot>,
    /// The number of times that the snapshot was replaced.
    replaced: AtomicU64,
    published: watch::Sender<u64>,
    targets: watch::Sender<Arc<Vec<PeerTarget>>>,
    suspects: Suspects,
    suspected: Notify,
    refusals: mpsc::Sender<(PeerId, TenantId)>,
    /// Requests in flight, by worker.
    pub in_flight: Arc<InFlightGauges>,
    /// The request slots of its workers and pools: which clients hold them, and in which pools requests
    /// wait for one.
    pub slots: SharedSlots,
    /// Client connections by worker. While a worker accepts connections, its listener counts as one
    /// more.
    pub connections: Arc<InFlightGauges>,
    /// Whether the node is draining.
    pub drain: Drain,
    /// Whether the node is still joining the mesh and should not receive requests.
    pub joining: watch::Sender<bool>,
    /// Whether the node has just started with documents that others may have replaced, and accepts no clients.
    pub outdated: watch::Sender<bool>,
    /// Whether the node's certificate has expired, so that peers refuse it.
    pub is_certificate_expired: AtomicBool,
    /// The number of events of backends, such as ejections.
    pub pool_events: Arc<PoolEventCounts>,
    /// The number of clients that were disconnected for HTTP/2 frame floods.
    pub floods: FloodCounts,
    /// The number of client connections that were closed before their first request.
    pub rejections: RejectionCounts,
    /// The files whose current contents are refused.
    pub reloads: Reloads,
    /// The number of documents that were rejected because of their signatures.
    pub documents_rejected: AtomicU64,
    /// The subscriptions of operators to finished requests.
    pub request_tails: RequestTails,
    /// The counts by tenant and consumer.
    pub accounting: Accounting,
    pub leases: LeaseControl,
    pub issuers: IssuerKeys,
    load: AtomicU32,
    /// The number of relayed bodies that were aborted because they were read too slowly.
    pub streams_cut: Arc<AbortedStreamCount>,
    /// The request tunnels of all workers.
    pub paths: Arc<Paths>,
    /// The liveness of the workers.
    pub liveness: WorkerLiveness,
}

/// The refusals that workers receive from peers, each with the peer and the tenant of the refused
/// request.
pub type Refusals = mpsc::Receiver<(PeerId, TenantId)>;

impl NodeState {
    /// Creates the state for a node with `workers` workers and an initial snapshot. Returns it with a
    /// receiver for the refusals that workers receive from peers.
    pub fn new(snapshot: Snapshot, workers: usize) -> (Self, Refusals) {
        let (refusals, met) = mpsc::channel(REFUSALS_MAX);
        let shared = Self {
            snapshot: ArcSwap::from_pointee(snapshot),
            replaced: AtomicU64::new(0),
            published: watch::Sender::new(0),
            targets: watch::Sender::new(Arc::default()),
            suspects: Suspects::new(PEERS_MAX),
            suspected: Notify::new(),
            in_flight: InFlightGauges::new(workers),
            slots: SharedSlots::new(workers),
            connections: InFlightGauges::new(workers),
            refusals,
            drain: Drain::default(),
            joining: watch::Sender::new(false),
            outdated: watch::Sender::new(false),
            is_certificate_expired: AtomicBool::new(false),
            pool_events: Arc::default(),
            floods: FloodCounts::default(),
            rejections: RejectionCounts::default(),
            reloads: Reloads::default(),
            documents_rejected: AtomicU64::new(0),
            request_tails: RequestTails::default(),
            accounting: Accounting::default(),
            leases: LeaseControl::default(),
            issuers: IssuerKeys::default(),
            load: AtomicU32::new(0),
            streams_cut: Arc::default(),
            paths: Arc::default(),
            liveness: WorkerLiveness::new(workers),
        };
        (shared, met)
    }

    /// Returns the node's load: 0 idle, 1 at the limit.
    pub fn load(&self) -> f32 {
        f32::from_bits(self.load.load(Ordering::Relaxed))
    }

    /// Sets the node's load.
    pub fn set_load(&self, load: f32) {
        self.load.store(load.to_bits(), Ordering::Relaxed);
    }

    /// Returns the newest snapshot.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshot.load_full()
    }

    /// Returns the newest snapshot if it is not the one with the number `known`, and updates that number.
    /// The first snapshot has the number 0. If nothing has changed, this only takes one read.
    pub fn snapshot_if_newer(&self, known: &mut u64) -> Option<Arc<Snapshot>> {
        let newest = self.replaced.load(Ordering::Acquire);
        (std::mem::replace(known, newest) != newest).then(|| self.snapshot())
    }

    /// Replaces the snapshot by a changed copy and notifies all receivers. Must be called only on the
    /// control runtime.
    pub fn update(&self, change: impl FnOnce(&mut Snapshot)) {
        let mut snapshot = Snapshot::clone(&self.snapshot.load());
        change(&mut snapshot);
        self.snapshot.store(Arc::new(snapshot));
        self.replaced.fetch_add(1, Ordering::Release);
        self.published.send_modify(|count| *count += 1);
    }

    /// Notifies all receivers of snapshots that state outside of the snapshot has changed.
    pub fn republish(&self) {
        self.published.send_modify(|count| *count += 1);
    }

    /// Returns why load balancers should not send requests to the node, as the admin API names the
    /// reasons. Empty if the node is ready.
    pub fn unready_reasons(&self) -> impl Iterator<Item = &'static str> {
        let snapshot = self.snapshot.load();
        let reasons = [
            (self.drain.is_draining(), "draining"),
            (*self.joining.borrow(), "joining"),
            (self.is_certificate_expired.load(Ordering::Relaxed), "certificate-expired"),
            (snapshot.policy.fleet.revoked.contains(&snapshot.here.node), "revoked"),
        ];
        reasons.into_iter().filter_map(|(holds, reason)| holds.then_some(reason))
    }

    /// Returns whether load balancers should send requests to the node.
    pub fn is_ready(&self) -> bool {
        self.unready_reasons().next().is_none()
    }

    /// Returns a receiver that changes with each published snapshot.
    pub fn published(&self) -> watch::Receiver<u64> {
        self.published.subscribe()
    }

    /// Replaces the peers that workers keep tunnels to.
    pub fn retarget(&self, targets: Vec<PeerTarget>) {
        self.targets.send_if_modified(|known| {
            let changed = **known != targets;
            if changed {
                *known = Arc::new(targets);
            }
            changed
        });
    }

    /// Returns a receiver of the peers that workers keep tunnels to.
    pub fn targets(&self) -> watch::Receiver<Arc<Vec<PeerTarget>>> {
        self.targets.subscribe()
    }

    /// Called by a worker if a peer has not answered a message that was sent at `sent`.
    pub fn suspect(&self, peer: PeerId, sent: Moment) {
        if self.suspects.mark(peer, sent) {
            self.suspected.notify_one();
        }
    }

    /// Called by a worker if a peer has no healthy backend for a tenant.
    pub fn refused(&self, peer: PeerId, tenant: &TenantId) {
        // If the queue is full, the refusal is dropped. It only matters for the next second, and will
        // occur again.
        let _ = self.refusals.try_send((peer, tenant.clone()));
    }

    /// Waits until a worker has reported an unanswered message.
    pub async fn suspected(&self) {
        self.suspected.notified().await;
    }

    /// Returns the peers with unanswered messages that were reported since the last call, with the times
    /// of sending.
    pub fn take_suspects(&self) -> Vec<(PeerId, Moment)> {
        self.suspects.take().collect()
    }
}

/// The phase of a node's life, which its workers follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The workers accept connections and requests.
    Serving,
    /// The workers accept nothing new and finish the requests in flight.
    Closing,
    /// The workers stop and close their tunnels with this reason.
    Ended(ShutdownReason),
}

/// A peer that workers keep tunnels to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerTarget {
    /// The id of the peer in this process.
    pub id: PeerId,
    /// The name that the peer's certificate must contain.
    pub node: NodeName,
    /// The region that the peer's certificate must contain.
    pub region: RegionName,
    /// The address at which this node dials the peer's control endpoint. The peer's workers use the
    /// ports after it.
    pub base: SocketAddr,
    /// The number of the peer's workers.
    pub workers: u16,
    /// The round trip expected from the distance between the regions.
    pub expected_rtt: Duration,
}

/// Maximum number of peers with a [`PeerId`] at the same time. Further ones are not dialled.
pub const PEERS_MAX: usize = 4_096;
/// Maximum number of queued refusals.
const REFUSALS_MAX: usize = 1_024;

#[cfg(test)]
mod tests;
