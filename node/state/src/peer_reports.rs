//! What the control runtime and the workers tell each other about peers.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::{Moment, PeerId, Suspects};
use graticule_node_mesh::mesh::PeerUse;
use graticule_node_policy::policy::TenantId;
use tokio::sync::{Notify, mpsc, watch};

/// The control runtime names the peers to dial. Workers report those that they use, and those that do not answer or
/// refuse a tenant.
#[derive(Debug)]
pub struct PeerReports {
    targets: watch::Sender<Arc<Vec<PeerTarget>>>,
    suspects: Suspects,
    suspected: Notify,
    /// The marks for each [`PeerUse`]. Their times mean nothing.
    current_uses: Suspects,
    next_uses: Suspects,
    used: Notify,
    refusals: mpsc::Sender<(PeerId, TenantId)>,
}

/// The refusals that workers receive from peers, each with the peer and the tenant of the refused request.
pub type Refusals = mpsc::Receiver<(PeerId, TenantId)>;

impl PeerReports {
    pub(super) fn new() -> (Self, Refusals) {
        let (sender, receiver) = mpsc::channel(REFUSALS_MAX);
        let reports = Self {
            targets: watch::Sender::default(),
            suspects: Suspects::new(PEERS_MAX),
            suspected: Notify::new(),
            current_uses: Suspects::new(PEERS_MAX),
            next_uses: Suspects::new(PEERS_MAX),
            used: Notify::new(),
            refusals: sender,
        };
        (reports, receiver)
    }

    /// Replaces the peers that workers keep tunnels to.
    pub fn retarget(&self, targets: Vec<PeerTarget>) {
        self.targets.send_if_modified(|current| {
            let is_changed = **current != targets;
            if is_changed {
                *current = Arc::new(targets);
            }
            is_changed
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

    /// Called by a worker, now and then, if it uses the region of a peer or would use it next.
    pub fn report_use(&self, peer: PeerId, how: PeerUse) {
        if self.uses(how).mark(peer, Moment::default()) {
            self.used.notify_one();
        }
    }

    /// Waits until a worker has reported a use.
    pub async fn used(&self) {
        self.used.notified().await;
    }

    /// Returns the uses that were reported since the last call.
    pub fn take_uses(&self) -> Vec<(PeerId, PeerUse)> {
        let taken = |how| self.uses(how).take().map(move |(peer, _)| (peer, how));
        [PeerUse::Current, PeerUse::Next].into_iter().flat_map(taken).collect()
    }

    fn uses(&self, how: PeerUse) -> &Suspects {
        match how {
            PeerUse::Current => &self.current_uses,
            PeerUse::Next => &self.next_uses,
        }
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
pub(super) const REFUSALS_MAX: usize = 1_024;
