//! Exchanges what nodes have spent of rate limits. `docs/contributing/rate-limits.md` has the protocol.
//!
//! A node sends its reports to each peer over one stream, which is open while there are any.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_base::BodyError;
use graticule_node_mesh::framing::StreamKind;
use graticule_node_routing::budget::{Inbox, Peers, Reporter};
use graticule_node_runtime::task::{self, Background};
use quinn::RecvStream;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::yield_now;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout};

use super::{Link, Mesh};

mod frames;
mod levels;

/// What the streams of peers need of the exchange.
#[derive(Debug)]
pub(super) struct BucketExchange {
    background: Arc<Background>,
    /// For each region, the last node that has said that this one may have missed its reports.
    gaps: RefCell<BTreeMap<RegionName, NodeName>>,
    /// Peers take turns at the levels, which can take 50 MiB.
    levels: Semaphore,
}

/// Passes this node's reports to its peers.
struct Sender {
    mesh: Rc<Mesh>,
    reporter: Reporter,
    recipients: BTreeMap<NodeName, Recipient>,
    peers: Peers,
    /// Whether there has been anything to report, which members that appear later have missed.
    has_reported: bool,
}

/// Another member of the mesh.
struct Recipient {
    region: RegionName,
    /// Whether it is alive and understands reports.
    is_listening: bool,
    /// The queue of the task that writes to its stream.
    outbox: Option<mpsc::Sender<Bytes>>,
    /// Whether it may have missed a report, and has not been told so.
    has_gap: Rc<Cell<bool>>,
}

impl BucketExchange {
    pub(super) fn new(background: Arc<Background>) -> Self {
        Self { background, gaps: RefCell::default(), levels: Semaphore::new(1) }
    }
}

/// Keeps this node's buckets in step with those of its peers, until the future is dropped.
pub async fn share_buckets(mesh: Rc<Mesh>) {
    mesh.until_limited().await;
    let reporter = Reporter::new(&mesh.shared.snapshot().budgets);
    let sender = Sender {
        mesh: Rc::clone(&mesh),
        reporter,
        recipients: BTreeMap::new(),
        peers: Peers::default(),
        has_reported: false,
    };
    tokio::join!(sender.run(), mesh.catch_up_on_levels(), mesh.sweep_buckets());
}

impl Sender {
    async fn run(mut self) {
        let mut view = self.mesh.view.clone();
        let mut reviews = interval(REVIEW_INTERVAL);
        reviews.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                _ = reviews.tick() => self.review(),
                Ok(()) = view.changed() => self.review(),
                () = poll_fn(|context| self.reporter.poll_ready(context)) => {
                    self.report();
                    if self.reporter.has_backlog() { yield_now().await } else { sleep(self.peers.interval()).await }
                }
            }
        }
    }

    /// Follows the members of the mesh, and sends what is due without a request.
    fn review(&mut self) {
        let mesh = Rc::clone(&self.mesh);
        let (view, snapshot) = (mesh.view(), mesh.shared.snapshot());
        self.recipients.retain(|node, _| view.members.contains_key(node));
        self.peers = Peers::default();
        for (node, member) in view.members.iter().filter(|(node, _)| **node != snapshot.here.node) {
            let link = mesh.links.to(node);
            let announcement = &member.announcement;
            let is_listening = (member.alive || link.is_some()) && announcement.shares_buckets;
            let recipient = self.recipients.entry(node.clone()).or_insert_with(|| Recipient {
                region: announcement.region.clone(),
                is_listening,
                outbox: None,
                has_gap: Rc::new(Cell::new(self.has_reported)),
            });
            recipient.region.clone_from(&announcement.region);
            recipient.is_listening = is_listening;
            self.peers.count += u32::from(is_listening);
            // A tunnel ends some seconds before gossip takes its peer for dead.
            let is_cut_off = link.is_none() && mesh.tracking.is_kept(node);
            self.peers.is_incomplete |= (!is_listening || is_cut_off) && !announcement.draining;
            self.peers.round_trip =
                self.peers.round_trip.max(link.map_or(Duration::ZERO, |it| it.connection.rtt()));
        }
        self.reporter.set_peers(self.peers);
        let has_in_flight = self.reporter.has_reported_in_flight();
        let sign_of_life = frames::encode(&Reporter::sign_of_life(mesh.world.clock.now()));
        for (node, recipient) in &mut self.recipients {
            if recipient.is_listening && (has_in_flight || recipient.has_gap.get()) {
                recipient.open(node, &mesh, &self.reporter);
                recipient.push(sign_of_life.clone());
            }
        }
    }

    fn report(&mut self) {
        let snapshot = self.mesh.shared.snapshot();
        let batch =
            self.reporter.collect(&snapshot.budgets, snapshot.here.region, self.mesh.world.clock.now());
        if batch.is_empty() {
            return;
        }
        self.has_reported = true;
        let mut by_region = BTreeMap::new();
        for (node, recipient) in &mut self.recipients {
            let Some(region) = snapshot.policy.fleet.region_by_name(&recipient.region) else { continue };
            let encode = || batch.reports_for(region).iter().map(frames::encode).collect::<Vec<_>>();
            for frame in by_region.entry(region).or_insert_with(encode) {
                // After a failure, only the review dials again.
                if recipient.is_listening && (!recipient.has_gap.get() || self.mesh.links.to(node).is_some())
                {
                    recipient.open(node, &self.mesh, &self.reporter);
                }
                recipient.push(frame.clone());
            }
        }
    }
}

impl Recipient {
    /// Begins a stream, unless one is open that has missed nothing.
    fn open(&mut self, node: &NodeName, mesh: &Rc<Mesh>, reporter: &Reporter) {
        if !self.has_gap.get() && self.outbox.as_ref().is_some_and(|outbox| !outbox.is_closed()) {
            return;
        }
        let opening = reporter.opening(self.has_gap.take(), mesh.world.clock.now());
        let opening = opening.iter().map(frames::encode).collect();
        self.outbox = Some(mesh.open_outbox(node, &self.region, opening, Rc::clone(&self.has_gap)));
    }

    fn push(&mut self, frame: Bytes) {
        if self.outbox.as_ref().is_none_or(|outbox| outbox.try_send(frame).is_err()) {
            self.outbox = None;
            self.has_gap.set(true);
        }
    }
}

impl Mesh {
    /// Waits until the documents have a rate limit.
    async fn until_limited(&self) {
        // The sender outlives the receiver, so this cannot fail.
        let _ = self.shared.published().wait_for(|_| !self.shared.snapshot().budgets.all().is_empty()).await;
    }

    /// Returns the queue of a new stream to a peer. `has_gap` is set if the stream fails.
    fn open_outbox(
        self: &Rc<Self>,
        node: &NodeName,
        region: &RegionName,
        opening: Vec<Bytes>,
        has_gap: Rc<Cell<bool>>,
    ) -> mpsc::Sender<Bytes> {
        let (outbox, reports) = mpsc::channel(QUEUED_REPORTS_MAX);
        let (mesh, node, region) = (Rc::clone(self), node.clone(), region.clone());
        task::spawn_detached("reports of buckets", async move {
            if let Err(error) = mesh.write_reports(&node, &region, opening, reports).await {
                tracing::debug!(%node, %error, "cannot report the use of rate limits");
                has_gap.set(true);
            }
        });
        outbox
    }

    /// Writes reports to a new stream until they pause. Succeeds if the peer has received all of them.
    async fn write_reports(
        self: &Rc<Self>,
        node: &NodeName,
        region: &RegionName,
        opening: Vec<Bytes>,
        mut reports: mpsc::Receiver<Bytes>,
    ) -> Result<(), BodyError> {
        self.dial_on_demand(node).await;
        // The reports were selected for the region that gossip names, but only the certificate proves it.
        let link = self.links.to(node).filter(|link| link.peer.region == *region).ok_or("no tunnel")?;
        let mut stream = timeout(SILENCE_MAX, link.connection.open_uni()).await??;
        let writing = async {
            let mut chunks = [vec![Bytes::copy_from_slice(&StreamKind::Buckets.preface())], opening].concat();
            while !chunks.is_empty() {
                timeout(SILENCE_MAX, stream.write_all_chunks(&mut chunks)).await??;
                self.on_demand.record_call(node);
                chunks.clear();
                // Nothing is added after a pause, or when the stream was given up.
                let _ = timeout(PAUSE_MAX, reports.recv_many(&mut chunks, QUEUED_REPORTS_MAX)).await;
            }
            reports.close();
            stream.finish()?;
            let code = timeout(SILENCE_MAX, stream.stopped()).await??;
            code.map_or(Ok(()), |_| Err("the peer has stopped reading".into()))
        };
        let result: Result<(), BodyError> = writing.await;
        if result.is_err() {
            // A stream that is only dropped goes on sending, and takes the tunnel's windows from gossip and replication.
            let _ = stream.reset(0u32.into());
        }
        result
    }

    /// Applies the reports of a peer until its stream ends.
    pub(super) async fn take_reports(
        self: &Rc<Self>,
        link: &Link,
        mut stream: RecvStream,
    ) -> Result<(), BodyError> {
        let mut inbox = Inbox::default();
        let mut answers: Option<mpsc::Sender<Bytes>> = None;
        while let Some(report) = timeout(SILENCE_MAX, frames::read(&mut stream)).await?? {
            if report.follows_gap {
                self.buckets.gaps.borrow_mut().insert(link.peer.region.clone(), link.peer.node.clone());
            }
            if let Some(answer) =
                inbox.handle(&report, &self.shared.snapshot().budgets, self.world.clock.now())
            {
                answers.take_if(|outbox| outbox.is_closed());
                let open = || self.open_outbox(&link.peer.node, &link.peer.region, Vec::new(), Rc::default());
                // If an answer is lost, the peer asks again with the client's next request.
                let _ = answers.get_or_insert_with(open).try_send(frames::encode(&answer));
            }
        }
        Ok(())
    }

    /// Frees the buckets that clients no longer use.
    async fn sweep_buckets(&self) {
        let mut swept = Instant::now();
        loop {
            sleep(REVIEW_INTERVAL).await;
            let budgets = Arc::clone(&self.shared.snapshot().budgets);
            if budgets.needs_sweep(swept.elapsed()) {
                let now = self.world.clock.now();
                let _ = self.buckets.background.run(move || budgets.sweep(now)).await;
                swept = Instant::now();
            }
        }
    }
}

const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// A stream ends after this time without a report. While peers count requests in flight, each review sends one.
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// After this time without progress, a stream is given up, and its requests in flight no longer count.
const SILENCE_MAX: Duration = Duration::from_secs(4);
const QUEUED_REPORTS_MAX: usize = 128;
