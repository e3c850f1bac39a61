//! Exports traces, metrics and the access log by OTLP, on a thread of its own.
//!
//! The libraries of OpenTelemetry encode and send. Their providers and batch processors are not used: they have threads
//! and clocks that simulations cannot control, and cannot apply the tenants' rules to what they have queued.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use graticule_node_config::config::{OtlpConfig, OtlpTarget, Temporality};
use graticule_node_policy::policy::{Policy, TenantId};
use graticule_node_routing::collector::CollectorLocation;
use graticule_node_routing::decide::Snapshot;
use graticule_node_runtime::task::{self, Background, Task, Threads};
use graticule_node_runtime::world::World;
use graticule_node_state::{ExportCounts, ExportQueue, LogSender, NodeState, SpanSender};
use graticule_node_telemetry_core::otlp::{LogLine, Record, Span};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use crate::metrics::{ExportCounters, Metrics};

mod batch;
mod credentials;
mod delivery;
mod deltas;
mod dial;
mod error;
mod grpc;
mod over_http;
mod points;
mod records;
mod response;

use batch::Batch;
use credentials::Credentials;
pub use credentials::CredentialsError;
use delivery::{Delivery, Sender, Stop};
use deltas::Deltas;
use points::Point;

/// The export of a node before it starts: its settings, and its ends of the queues.
#[derive(Debug)]
pub struct Export {
    config: OtlpConfig,
    spans: Option<(Destination, ExportQueue<Span>)>,
    lines: Option<(Destination, ExportQueue<LogLine>)>,
    points: Option<(Destination, Arc<ExportCounts>)>,
}

/// The workers' ends of the queues, for the signals that are exported.
#[derive(Debug, Clone, Default)]
pub struct ExportSenders {
    pub traces: Option<SpanSender>,
    pub logs: Option<LogSender>,
}

/// What the export needs of a running node.
#[derive(Debug)]
pub struct ExportSources {
    pub world: World,
    /// Has the rules that are applied to each record before it is sent.
    pub shared: Arc<NodeState>,
    pub metrics: Arc<Metrics>,
    /// Runs the collection of the metrics, whose cost grows with the number of tenants.
    pub background: Arc<Background>,
}

/// A running export. Dropping it ends the export at once.
#[derive(Debug)]
pub struct Exporter {
    is_stopping: watch::Sender<bool>,
    ended: oneshot::Receiver<()>,
    /// The export, if it is a task and not a thread.
    _task: Option<Task>,
}

type Destination = (OtlpTarget, Credentials);

impl Export {
    /// Reads the files that the settings name, and creates the queues.
    pub fn open(world: &World, config: &OtlpConfig) -> Result<(Self, ExportSenders), CredentialsError> {
        let open = |target: &Option<OtlpTarget>| {
            let read = |target: OtlpTarget| Credentials::read(world, &target).map(|read| (target, read));
            target.clone().map(read).transpose()
        };
        let mut senders = ExportSenders::default();
        let spans = open(&config.traces)?.map(|destination| {
            let (sender, queue) =
                SpanSender::new(config.traces_share, config.spans_per_second_max, location(config));
            senders.traces = Some(sender);
            (destination, queue)
        });
        let lines = open(&config.logs)?.map(|destination| {
            let (sender, queue) = LogSender::new(location(config));
            senders.logs = Some(sender);
            (destination, queue)
        });
        let points = open(&config.metrics)?.map(|destination| (destination, Arc::default()));
        Ok((Self { config: config.clone(), spans, lines, points }, senders))
    }

    pub fn counters(&self) -> ExportCounters {
        ExportCounters {
            spans: self.spans.as_ref().map(|(_, queue)| Arc::clone(&queue.counts)),
            lines: self.lines.as_ref().map(|(_, queue)| Arc::clone(&queue.counts)),
            points: self.points.as_ref().map(|(_, counts)| Arc::clone(counts)),
        }
    }

    /// Starts the export: on a thread of its own, so that encoding and compression delay nothing else, or on this one.
    pub fn start(self, sources: ExportSources, threads: Threads) -> io::Result<Exporter> {
        let (is_stopping, stop) = watch::channel(false);
        let (mut ending, ended) = oneshot::channel();
        let run = async move || {
            tokio::select! {
                biased;
                () = poll_fn(|cx| ending.poll_closed(cx)) => {}
                () = Box::pin(self.run(sources, Stop(stop))) => {}
            }
            let _ = ending.send(());
        };
        if threads == Threads::This {
            return Ok(Exporter { is_stopping, ended, _task: Some(task::spawn("telemetry export", run())) });
        }
        std::thread::Builder::new().name("otlp".to_owned()).spawn(move || match task::local_runtime() {
            Ok(runtime) => runtime.block_on(run()),
            Err(error) => tracing::error!(%error, "cannot start the export of telemetry"),
        })?;
        Ok(Exporter { is_stopping, ended, _task: None })
    }

    /// No signal waits for another: a collector that is slow with traces would delay metrics when they are needed most.
    async fn run(self, sources: ExportSources, stop: Stop) {
        let Self { config, spans, lines, points } = self;
        let resource = records::resource(&sources.shared.snapshot(), &config.resource);
        let sender = |signal, (target, credentials): Destination, counts: &Arc<ExportCounts>| {
            let dialer = dial::Dialer::new(sources.world.clone(), target, credentials);
            Sender::new(signal, dialer, resource.clone(), Arc::clone(counts), stop.clone())
        };
        let signals = Signals { sources: &sources, collector: location(&config), stop: &stop };
        let traces = async {
            let Some((destination, queue)) = spans else { return };
            let sender = sender("traces", destination, &queue.counts);
            signals.export_queue(sender, queue, SPANS_INTERVAL, records::spans).await;
        };
        let logs = async {
            let Some((destination, queue)) = lines else { return };
            let sender = sender("logs", destination, &queue.counts);
            signals.export_queue(sender, queue, LINES_INTERVAL, records::logs).await;
        };
        let metrics = async {
            let Some((destination, counts)) = points else { return };
            signals.export_metrics(sender("metrics", destination, &counts), &config).await;
        };
        tokio::join!(traces, logs, metrics);
    }
}

impl Exporter {
    /// Sends what is queued and the last metrics, for a limited time. The workers must have stopped.
    pub async fn finish(self) {
        self.is_stopping.send_replace(true);
        if timeout(FLUSH_TIMEOUT, self.ended).await.is_err() {
            tracing::warn!("collector did not accept the last telemetry in time; dropping it");
        }
    }
}

/// What the loops of all signals share.
struct Signals<'s> {
    sources: &'s ExportSources,
    collector: CollectorLocation,
    stop: &'s Stop,
}

impl Signals<'_> {
    /// Empties a queue in intervals, and a last time when the node stops.
    async fn export_queue<T: Record>(
        &self,
        mut sender: Sender,
        mut queue: ExportQueue<T>,
        interval: Duration,
        convert: fn(&[T]) -> Batch,
    ) {
        loop {
            let is_last = self.stop.is_requested();
            let next = Instant::now() + interval;
            let mut waiting = queue.waiting();
            while waiting > 0 {
                let records = take_batch(&mut queue);
                waiting = waiting.saturating_sub(records.len().max(1));
                let delivery = sender.deliver(records, |record| self.permits(record), convert).await;
                if delivery != Delivery::Accepted && self.stop.is_requested() {
                    let records = queue.counts.failed.load(Ordering::Relaxed) + queue.waiting() as u64;
                    return tracing::warn!(
                        signal = sender.signal,
                        records,
                        "stopping with records that no collector accepted"
                    );
                }
                // The signals share a task.
                tokio::task::yield_now().await;
            }
            sender.end_export();
            if is_last {
                return;
            }
            self.stop.sleep_until(next).await;
        }
    }

    /// Sends all metrics in intervals, and a last time when the node stops.
    async fn export_metrics(&self, mut sender: Sender, config: &OtlpConfig) {
        let since_1970 = || self.sources.world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
        let started = since_1970();
        let temporality = config.metrics_temporality;
        let mut deltas = (temporality == Temporality::Delta).then(|| Deltas::new(started));
        // A service would add a repeated increase to its sum again.
        sender.tolerates_duplicates = deltas.is_none();
        loop {
            let is_last = self.stop.is_requested();
            let next = Instant::now() + config.metrics_interval;
            let metrics = Arc::clone(&self.sources.metrics);
            let collected = Arc::clone(&self.sources.shared.snapshot().policy);
            // A panic of the collection is already logged.
            if let Ok(page) = self.sources.background.run(move || metrics.now()).await {
                let now = since_1970();
                let all = match &mut deltas {
                    Some(deltas) => deltas.take(&page, now),
                    None => Point::all(&page, started).collect(),
                };
                let convert = |part: &[&Point<'_>]| Batch::Metrics(points::metrics(part, now, temporality));
                let unprocessed = self.deliver_points(&mut sender, &all, &collected, convert).await;
                sender.end_export();
                if let Some(deltas) = &mut deltas {
                    deltas.put_back(&all[all.len() - unprocessed..]);
                }
            }
            // A policy that has been replaced must not stay in memory until the next export.
            drop(collected);
            if is_last {
                return;
            }
            self.stop.sleep_until(next).await;
        }
    }

    /// Stops if the collector is unavailable, because the next export has newer values. A refused batch keeps back no
    /// other, since it may be refused in every export. Returns how many of the last points the collector has certainly
    /// not counted.
    async fn deliver_points(
        &self,
        sender: &mut Sender,
        points: &[Point<'_>],
        collected: &Policy,
        convert: impl Fn(&[&Point<'_>]) -> Batch,
    ) -> usize {
        let mut unsent = points.len();
        for part in points.chunks(BATCH_POINTS_MAX) {
            unsent -= part.len();
            let permits = |point: &&Point<'_>| self.permits_point(point, collected);
            let delivery = sender.deliver(part.iter().collect(), permits, &convert).await;
            if matches!(delivery, Delivery::Unprocessed | Delivery::Uncertain) {
                sender.count_failed(unsent);
                return if delivery == Delivery::Unprocessed { unsent + part.len() } else { unsent };
            }
            tokio::task::yield_now().await;
        }
        0
    }

    fn permits(&self, record: &impl Record) -> bool {
        record.request().is_none_or(|request| {
            let snapshot = self.sources.shared.snapshot();
            self.collector.still_permits(&snapshot, request) && self.is_confirmed(&snapshot, &request.tenant)
        })
    }

    /// Counters may go anywhere, but the names of consumers only where all requests of their tenant may be recorded.
    /// `collected` is the policy from before the point was collected.
    fn permits_point(&self, point: &Point<'_>, collected: &Policy) -> bool {
        if self.collector == CollectorLocation::Local {
            return true;
        }
        point.tenant_of_consumer().is_none_or(|id| {
            let snapshot = self.sources.shared.snapshot();
            let policy = &snapshot.policy;
            let tenant = policy.tenant_by_id(&id).and_then(|index| policy.tenant(index));
            let earlier = collected.tenant_by_id(&id).and_then(|index| collected.tenant(index));
            tenant.zip(earlier).is_some_and(|(tenant, earlier)| {
                tenant.life == earlier.life && self.collector.permits_all(&policy.fleet, tenant)
            }) && self.is_confirmed(&snapshot, &id)
        })
    }

    /// Returns false if a tenant's rules are too old to be relied on.
    fn is_confirmed(&self, snapshot: &Snapshot, tenant: &TenantId) -> bool {
        let ExportSources { shared, world, .. } = self.sources;
        let index = snapshot.policy.tenant_by_id(tenant);
        index.is_some_and(|index| shared.confirmations.check(snapshot, index, &*world.clock).is_ok())
    }
}

/// Takes the records for one request. Long paths of one tenant must not make the collector refuse the records of others.
fn take_batch<T: Record>(queue: &mut ExportQueue<T>) -> Vec<T> {
    let mut records = Vec::new();
    let mut bytes = 0;
    while records.len() < BATCH_RECORDS_MAX
        && bytes < BATCH_TEXT_BYTES_MAX
        && let Some(record) = queue.pop()
    {
        bytes += record.text_bytes();
        records.push(record);
    }
    records
}

fn location(config: &OtlpConfig) -> CollectorLocation {
    match (&config.region, config.country) {
        (Some(region), _) => CollectorLocation::Region(region.clone()),
        (None, Some(country)) => CollectorLocation::Country(country),
        (None, None) if config.remote_collector().is_some() => CollectorLocation::Unknown,
        (None, None) => CollectorLocation::Local,
    }
}

const SPANS_INTERVAL: Duration = Duration::from_secs(1);
const LINES_INTERVAL: Duration = Duration::from_millis(250);
/// The limits of one request. They keep it below the 1 MB that hosted services accept, even if JSON doubles its texts.
const BATCH_RECORDS_MAX: usize = 384;
const BATCH_TEXT_BYTES_MAX: usize = 192 << 10;
/// Datadog takes 512 KiB of metrics, and a histogram has up to about 420 bytes in protobuf.
const BATCH_POINTS_MAX: usize = 1_000;
/// How long a node that stops waits for its collector.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests;
