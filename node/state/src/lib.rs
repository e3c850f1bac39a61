//! The state that the workers and the control runtime of a node share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use arc_swap::{ArcSwap, ArcSwapOption};
use graticule_node_archive::{Archive, Copies};
use graticule_node_atomics::{Drain, Moment, RejectionCounts};
use graticule_node_cache::ResponseCache;
use graticule_node_http::frame_meter::FloodCounts;
use graticule_node_link::tunnel::{AbortedStreamCount, Detours, Paths, ShutdownReason, Watermarks};
use graticule_node_models::ModelState;
use graticule_node_policy::policy::{FeedStage, Policy, TenantId};
use graticule_node_routing::decide::Snapshot;
use graticule_node_routing::demand::LocalPool;
use graticule_node_routing::fair;
use graticule_node_routing::pool::PoolEventCounts;
use graticule_node_waf::Firewall;
use tokio::sync::watch;

mod access_log_buffer;
mod accounting;
mod call_buffer;
mod capacity;
mod documents_in_use;
mod drain_control;
mod erasure_control;
mod evidence_queue;
mod export_queue;
pub mod fair_queue;
mod feed_status;
mod fleet_time;
mod health_reports;
mod issuer_keys;
mod key_uses;
mod lease_control;
mod liveness;
mod log_sender;
mod outlook;
mod password_checks;
mod peer_reports;
mod placement_lease;
mod portal_queue;
mod quota_control;
mod recent_writers;
mod redirect_loops;
mod reloads;
mod remembered_pins;
mod request_tails;
mod revocations;
mod rule_confirmations;
mod span_sender;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod unready;
mod untrusted_proxy;

pub use access_log_buffer::{AccessLogBuffer, LogMessage};
pub use accounting::{Accounting, UsageQueue};
pub use call_buffer::{BatchedCall, CallBatch, CallBuffer, FinishedCall};
pub use capacity::Capacity;
pub use documents_in_use::DocumentsInUse;
pub use drain_control::DrainControl;
pub use erasure_control::{ErasedLives, ErasureControl, ErasureProgress};
pub use evidence_queue::{AppliedRule, ClientRule, EvidenceQueue, Handling, Tally, TallyBatch};
pub use export_queue::{ExportCounts, ExportQueue};
pub use feed_status::{FeedStatus, FeedStatuses};
pub use fleet_time::FleetTime;
pub use health_reports::HealthReports;
pub use issuer_keys::{Issuer, IssuerKeys, IssuerTable};
pub use key_uses::{KeyHours, KeyUse, KeyUseTable, KeyUses};
pub use lease_control::{LeaseControl, LeaseStatus};
pub use liveness::WorkerLiveness;
pub use log_sender::LogSender;
pub use outlook::DemandOutlook;
pub use password_checks::{PasswordChecks, PasswordResults};
pub use peer_reports::{PEERS_MAX, PeerReports, PeerTarget, Refusals};
pub use placement_lease::PlacementLease;
pub use portal_queue::{PortalQueue, PortalRequest, PortalResponder, PortalResponse};
pub use quota_control::{InquiryError, QuotaControl, QuotaInbox, QuotaInquiry, UsedAmounts};
pub use recent_writers::RecentWriters;
pub use redirect_loops::RedirectLoops;
pub use reloads::{ReloadRefusal, Reloadable, Reloads};
pub use remembered_pins::{RememberedPins, TenantPins};
pub use request_tails::{
    FinishedRequest, ForwardedRequest, RequestDetails, RequestTails, RequestTexts, TailMatches, TailWriter,
    TextField,
};
pub use revocations::{Disconnection, ReviewOrder, ReviewTask, Revocations};
pub use rule_confirmations::RuleConfirmations;
pub use span_sender::{SpanSender, parent_span};
pub use unready::Unready;
pub use untrusted_proxy::{ProxyRefusal, UntrustedProxy};

/// The state that all runtimes of a node share: a snapshot, atomics and bounded queues.
#[derive(Debug)]
pub struct NodeState {
    snapshots: Snapshots,
    /// What the workers and the control runtime tell each other about peers.
    pub peers: PeerReports,
    pub health: HealthReports,
    /// How much of its capacity the node uses.
    pub capacity: Capacity,
    pub outlook: DemandOutlook,
    /// Whether the node is draining.
    pub drain: Drain,
    /// While it drains, when it ends at the latest.
    pub drain_deadline: ArcSwapOption<Moment>,
    /// Whether workers need tunnels to their own region, to pass on requests that this node cannot take to a backend.
    pub needs_neighbours: watch::Sender<bool>,
    /// What else keeps clients away.
    pub readiness: Readiness,
    pub counters: EventCounters,
    /// The requests in flight that are ended because they are no longer permitted.
    pub revocations: Revocations,
    /// The files whose current contents are refused.
    pub reloads: Reloads,
    /// How much of the history the snapshot has.
    pub documents_in_use: DocumentsInUse,
    /// When the node has last confirmed that this is all.
    pub confirmations: RuleConfirmations,
    /// Until when the node cannot have missed a failover.
    pub placement_lease: PlacementLease,
    /// The tenants whose secret files may be those of a predecessor, each with what the operator can do.
    pub withheld_files: ArcSwap<Vec<(String, String)>>,
    /// The hazards of the documents in force, each as the name of its file and its message.
    pub hazards: ArcSwap<Vec<(String, String)>>,
    pub erasure: ErasureControl,
    /// Set before any feature opens, if the region has one. Workers never use it.
    pub archive: OnceLock<Archive>,
    /// Set at the same time, also if the node does not use them.
    pub copies: OnceLock<Arc<Copies>>,
    /// The most recent requests, for operators.
    pub request_tails: RequestTails,
    /// The counts by tenant and consumer.
    pub accounting: Accounting,
    pub leases: LeaseControl,
    pub quotas: QuotaControl,
    pub time: Arc<FleetTime>,
    pub issuers: IssuerKeys,
    pub feeds: ArcSwap<FeedStatuses>,
    pub untrusted_proxy: UntrustedProxy,
    pub key_uses: KeyUses,
    pub recent_writers: RecentWriters,
    pub pins: RememberedPins,
    pub redirect_loops: RedirectLoops,
    pub passwords: PasswordChecks,
    pub portal: PortalQueue,
    pub cache: ResponseCache,
    pub models: ModelState,
    pub firewall: Arc<Firewall>,
    /// Whether the node announces that it can order certificates.
    pub orders_certificates: AtomicBool,
    /// Whether other nodes cannot dial this one.
    pub is_dial_only: AtomicBool,
    /// The request tunnels of all workers.
    pub paths: Arc<Paths>,
    /// Which requests of other nodes may have reached a backend.
    pub watermarks: Arc<Watermarks>,
    pub detours: Arc<Detours>,
    pub liveness: WorkerLiveness,
}

/// The conditions under which a node that is not draining should get no requests.
#[derive(Debug, Default)]
pub struct Readiness {
    /// Whether the node is still joining the mesh.
    pub joining: watch::Sender<bool>,
    /// Whether the node has just started with documents that others may have replaced, and accepts no clients.
    pub outdated: watch::Sender<bool>,
    /// Whether the history may have tenants or hosts that the snapshot lacks. The node does not decrypt for unknown server
    /// names, and is ready only if it has any tenant.
    pub may_lack_tenants: AtomicBool,
    /// Whether a signal has begun the drain, so that its sender knows of it.
    pub is_terminating: AtomicBool,
    /// Whether the node has yet to copy the certificates of its peers.
    pub lacks_certificates: watch::Sender<bool>,
    /// Whether the node has just started, may have been cordoned in its absence, and accepts no clients.
    pub lacks_cordons: watch::Sender<bool>,
    /// Whether the node's certificate has expired, so that peers refuse it.
    pub is_certificate_expired: AtomicBool,
    /// Tenants with services whose endpoints this node cannot get, while a peer of its region has them.
    pub left_to_peers: ArcSwap<Vec<TenantId>>,
}

/// Events that are rarer than requests, and that only metrics report.
#[derive(Debug, Default)]
pub struct EventCounters {
    /// Events of backends, such as ejections.
    pub pool_events: Arc<PoolEventCounts>,
    /// Clients that were disconnected for HTTP/2 frame floods.
    pub floods: FloodCounts,
    /// Client connections that were closed before their first request.
    pub rejections: RejectionCounts,
    /// TLS handshakes that clients have completed over TCP.
    pub tcp_handshakes: AtomicU64,
    /// The same over QUIC.
    pub quic_handshakes: AtomicU64,
    /// TLS connections that this node has forwarded, because it must not decrypt them.
    pub connections_forwarded: AtomicU64,
    /// TLS connections that other nodes have forwarded to this one.
    pub connections_received: AtomicU64,
    /// Requests that this node has spilled, and that the other region has taken.
    pub spills_accepted: AtomicU64,
    /// Those that it has declined.
    pub spills_declined: AtomicU64,
    /// Requests that a backend or an authorizer has handed back to this edge node.
    pub replays: AtomicU64,
    /// Requests that are waiting for a hold or a move of their tenant's primary, or for a suspect node.
    pub requests_held: AtomicU64,
    /// Documents that were rejected because of their signatures.
    pub documents_rejected: AtomicU64,
    /// Relayed bodies that were aborted because they were read too slowly.
    pub streams_cut: Arc<AbortedStreamCount>,
}

/// The current snapshot, and the means to notice that it was replaced.
#[derive(Debug)]
struct Snapshots {
    current: ArcSwap<Snapshot>,
    /// How often it was replaced.
    replaced: AtomicU64,
    published: watch::Sender<u64>,
}

impl NodeState {
    /// Creates the state for a node with `workers` workers and an initial snapshot. Returns it with a
    /// receiver for the refusals that workers receive from peers.
    pub fn new(snapshot: Snapshot, workers: usize) -> (Self, Refusals) {
        let (peers, refusals) = PeerReports::new();
        let state = Self {
            snapshots: Snapshots {
                current: ArcSwap::from_pointee(snapshot),
                replaced: AtomicU64::new(0),
                published: watch::Sender::new(0),
            },
            peers,
            health: HealthReports::default(),
            capacity: Capacity::new(workers),
            outlook: DemandOutlook::default(),
            drain: Drain::default(),
            drain_deadline: ArcSwapOption::empty(),
            needs_neighbours: watch::Sender::new(false),
            readiness: Readiness::default(),
            counters: EventCounters::default(),
            revocations: Revocations::default(),
            reloads: Reloads::default(),
            documents_in_use: DocumentsInUse::default(),
            confirmations: RuleConfirmations::default(),
            placement_lease: PlacementLease::default(),
            withheld_files: ArcSwap::default(),
            hazards: ArcSwap::default(),
            erasure: ErasureControl::default(),
            archive: OnceLock::new(),
            copies: OnceLock::new(),
            request_tails: RequestTails::default(),
            accounting: Accounting::default(),
            leases: LeaseControl::default(),
            quotas: QuotaControl::default(),
            time: Arc::default(),
            issuers: IssuerKeys::default(),
            feeds: ArcSwap::default(),
            untrusted_proxy: UntrustedProxy::default(),
            key_uses: KeyUses::default(),
            recent_writers: RecentWriters::default(),
            pins: RememberedPins::default(),
            redirect_loops: RedirectLoops::default(),
            passwords: PasswordChecks::default(),
            portal: PortalQueue::default(),
            cache: ResponseCache::default(),
            models: ModelState::default(),
            firewall: Arc::default(),
            orders_certificates: AtomicBool::new(false),
            is_dial_only: AtomicBool::new(false),
            paths: Arc::default(),
            watermarks: Arc::default(),
            detours: Arc::default(),
            liveness: WorkerLiveness::new(workers),
        };
        (state, refusals)
    }

    pub fn archive(&self) -> Option<&Archive> {
        self.archive.get()
    }

    /// Returns the copies of disks, if the node needs or has any.
    pub fn copies(&self) -> Option<&Arc<Copies>> {
        self.copies.get().filter(|copies| copies.is_used())
    }

    /// Returns where this node saves its usage, calls and evidence: in the region's archive, or else in that of its disk.
    pub fn own_archive(&self) -> Option<&Archive> {
        self.archive().or_else(|| Some(self.copies()?.own()))
    }

    /// Returns the region's archive, and all copies that can be read.
    pub fn archives(&self) -> Vec<Archive> {
        let mut archives = Vec::from_iter(self.archive().cloned());
        if let Some(copies) = self.copies() {
            archives.extend(copies.disks().into_iter().filter_map(|disk| copies.archive(disk)));
        }
        archives
    }

    /// Returns the newest snapshot.
    pub fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshots.current.load_full()
    }

    /// Returns the newest snapshot if it is not the one with the number `known`, and updates that number.
    /// The first snapshot has the number 0. If nothing has changed, this only takes one read.
    #[inline]
    pub fn snapshot_if_newer(&self, known: &mut u64) -> Option<Arc<Snapshot>> {
        let newest = self.snapshots.replaced.load(Ordering::Acquire);
        (std::mem::replace(known, newest) != newest).then(|| self.snapshot())
    }

    /// Replaces the snapshot by a changed copy and notifies all receivers. Must be called only on the
    /// control runtime.
    pub fn update(&self, change: impl FnOnce(&mut Snapshot)) {
        let mut snapshot = Snapshot::clone(&self.snapshots.current.load());
        change(&mut snapshot);
        self.snapshots.current.store(Arc::new(snapshot));
        self.snapshots.replaced.fetch_add(1, Ordering::Release);
        self.republish();
    }

    /// Notifies all receivers of snapshots that state outside of the snapshot has changed.
    pub fn republish(&self) {
        self.snapshots.published.send_modify(|count| *count += 1);
    }

    /// Returns a receiver that changes with each published snapshot.
    pub fn published(&self) -> watch::Receiver<u64> {
        self.snapshots.published.subscribe()
    }

    /// Waits until the active policy is not `policy`. Other changes of the snapshot, such as load and
    /// health, are ignored.
    pub async fn another_policy(&self, policy: &Arc<Policy>, published: &mut watch::Receiver<u64>) {
        while Arc::ptr_eq(&self.snapshot().policy, policy) {
            // Cannot fail, because `self` holds the sender.
            let _ = published.changed().await;
        }
    }

    /// Returns the state of a pool's queue, if tenants share it.
    pub fn sharing(&self, pool: &LocalPool<'_>, now: Moment) -> Option<fair::SharingStatus<TenantId>> {
        Some(self.capacity.fair_queues.status(pool.shared_name()?, fair::Capacity::of(pool.settings), now))
    }

    /// Returns the requests that wait for a pool, and the recent peak of those and the ones in flight.
    pub fn demand(&self, pool: &LocalPool<'_>, now: Moment) -> (u32, u32) {
        let queued = self.sharing(pool, now).map_or(0, |status| status.waiting);
        let counts = pool.state.counts();
        // Requests record the demand when they begin, which may be long ago.
        counts.record_demand(queued + counts.demand.refused(now), now);
        (counts.all_waiting() + queued, counts.demand.peak(now))
    }

    /// Returns why load balancers should not send requests to the node. Empty if the node is ready.
    pub fn unready_reasons(&self) -> impl Iterator<Item = Unready> {
        let snapshot = self.snapshots.current.load();
        let lacks_feed = snapshot.feeds.stage == FeedStage::Starting
            && snapshot.policy.deny_feeds.iter().any(|feed| snapshot.feeds.awaits(feed));
        let lacks_tenants =
            self.readiness.may_lack_tenants.load(Ordering::Acquire) && snapshot.policy.tenants.is_empty();
        let reasons = [
            (self.drain.is_draining(), Unready::Draining),
            (*self.readiness.joining.borrow(), Unready::Joining),
            (lacks_tenants, Unready::TenantsMissing),
            (self.readiness.is_certificate_expired.load(Ordering::Relaxed), Unready::CertificateExpired),
            (snapshot.policy.fleet.revoked.contains(&snapshot.here.node), Unready::Revoked),
            (!self.readiness.left_to_peers.load().is_empty(), Unready::EndpointsMissing),
            (lacks_feed, Unready::FeedMissing),
            (snapshot.is_cordoned_here(), Unready::Cordoned),
        ];
        reasons.into_iter().filter_map(|(holds, reason)| holds.then_some(reason))
    }

    /// Returns whether load balancers should send requests to the node.
    pub fn is_ready(&self) -> bool {
        self.unready_reasons().next().is_none()
    }

    /// Answers a check of `ingress.ready_path`, whose query may name reasons that do not count. `terminating` stands for
    /// a drain after a signal: Kubernetes forwards connections to a deleted pod only while that passes its probe.
    pub fn passes_check(&self, query: Option<&str>) -> bool {
        let pairs = || query.unwrap_or_default().split('&');
        let excludes = |name: &str| pairs().any(|pair| pair.strip_prefix("exclude=") == Some(name));
        let is_expected = self.readiness.is_terminating.load(Ordering::Relaxed) && excludes("terminating");
        self.unready_reasons()
            .all(|reason| excludes(reason.as_ref()) || reason == Unready::Draining && is_expected)
    }

    /// Discards what may be outdated because peers have not known this node for a while, and sent it no orders.
    pub fn handle_absence(&self) {
        self.cache.write().purge_all_tenants();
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

#[cfg(test)]
mod tests;
