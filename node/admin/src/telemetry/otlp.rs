//! Sends traces and metrics to a collector: OTLP over HTTP, in JSON.
//!
//! All connections are made through [`World`], like all others of the node. OpenTelemetry's SDK exports
//! on threads and clocks of its own, which simulations cannot control. Its message types alone would add
//! seven crates and lengthen the encoder.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_config::config::HostAndPort;
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::{Clock, Stream, World};
use graticule_node_state::SpanCounts;
use graticule_node_telemetry::otlp::{self, Resource, Span};
use graticule_node_tls::http_client;
use http::{Request, header};
use serde_json::Value;
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::Metrics;

/// The data to export, and its destination.
#[derive(Debug)]
pub struct Export {
    /// The address of the collector.
    pub endpoint: HostAndPort,
    /// The node that the data describes.
    pub resource: Resource,
    /// Receives the spans of the workers.
    pub spans: mpsc::Receiver<Span>,
    /// Counts spans by result.
    pub counts: Arc<SpanCounts>,
    /// The node's metrics.
    pub metrics: Arc<Metrics>,
    /// Runs the collection of the metrics, whose cost grows with the number of tenants.
    pub background: Arc<Background>,
}

/// Exports until the future is dropped. Data that the collector does not accept is dropped and counted,
/// because it must not accumulate. Metrics do not wait for traces: otherwise, a collector that is slow
/// with traces would delay them when they are needed most.
pub async fn export(world: World, export: Export) {
    let Export { endpoint, resource, spans, counts, metrics, background } = export;
    let sender = || Sender {
        world: world.clone(),
        resource: resource.clone(),
        endpoint: endpoint.to_string(),
        authority: endpoint.authority(),
        addresses: Vec::new(),
        failing: false,
    };
    tokio::join!(export_traces(sender(), spans, &counts), export_metrics(sender(), &metrics, &background),);
}

async fn export_traces(mut sender: Sender, mut waiting: mpsc::Receiver<Span>, counts: &SpanCounts) {
    let mut ticks = interval(TRACES_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        for _ in 0..BATCHES_PER_TICK_MAX {
            let spans: Vec<_> =
                std::iter::from_fn(|| waiting.try_recv().ok()).take(BATCH_SPANS_MAX).collect();
            // After a failure, the collector may accept the remaining spans later.
            if spans.is_empty() || !sender.send_spans(&spans, counts).await {
                break;
            }
        }
    }
}

async fn export_metrics(mut sender: Sender, metrics: &Arc<Metrics>, background: &Background) {
    let started_at = since_1970(&*sender.world.clock);
    let mut ticks = interval(METRICS_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let resource = sender.resource.clone();
        let metrics = Arc::clone(metrics);
        let times = (started_at, since_1970(&*sender.world.clock));
        let collected =
            background.run(move || json(&otlp::metrics(&resource, metrics.now().families(), times)));
        // `None` means that the collection panicked, which is already logged.
        if let Some(content) = collected.await {
            sender.send("/v1/metrics", content).await;
        }
    }
}

fn json(content: &Value) -> Bytes {
    // Serialization cannot fail, because the keys of a `Value` are always strings.
    serde_json::to_vec(content).unwrap_or_default().into()
}

struct Sender {
    world: World,
    /// The node that the data describes.
    resource: Resource,
    endpoint: String,
    /// The endpoint's addresses by the last successful lookup, beginning with the one that last accepted
    /// a connection.
    addresses: Vec<SocketAddr>,
    /// The value of the `Host` header.
    authority: String,
    failing: bool,
}

impl Sender {
    /// Sends spans and counts them by result. Returns whether the collector has accepted them.
    async fn send_spans(&mut self, spans: &[Span], counts: &SpanCounts) -> bool {
        let content = json(&otlp::traces(&self.resource, spans));
        let sent = self.send("/v1/traces", content).await;
        let counter = if sent { &counts.exported } else { &counts.failed };
        counter.fetch_add(spans.len() as u64, Ordering::Relaxed);
        sent
    }

    /// Returns whether the collector has accepted `content`.
    async fn send(&mut self, path: &str, content: Bytes) -> bool {
        let sent = timeout(SEND_TIMEOUT, self.post(path, content)).await;
        let sent = sent.unwrap_or_else(|_| Err("no answer in time".into()));
        match &sent {
            Err(error) if !self.failing => {
                tracing::warn!(collector = self.endpoint, %error, "collector does not accept telemetry; dropping it");
            }
            Ok(()) if self.failing => {
                tracing::info!(collector = self.endpoint, "collector accepts telemetry again");
            }
            _ => {}
        }
        self.failing = sent.is_err();
        sent.is_ok()
    }

    async fn post(&mut self, path: &str, content: Bytes) -> Result<(), BodyError> {
        self.resolve().await?;
        let stream = self.connect().await?;
        let head = Request::post(path)
            .header(header::HOST, self.authority.as_str())
            .header(header::CONTENT_TYPE, "application/json");
        let status = http_client::send(stream, head, content).await?.status();
        if status.is_success() { Ok(()) } else { Err(format!("it answered with status {status}").into()) }
    }

    /// Looks up the endpoint's addresses. If the lookup fails, keeps the last known ones: telemetry is
    /// needed most in an outage.
    async fn resolve(&mut self) -> Result<(), BodyError> {
        let resolving = timeout(RESOLVE_TIMEOUT, self.world.names.resolve(&self.endpoint));
        match resolving.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(found) if !found.is_empty() => {
                let last = self.addresses.first().copied();
                self.addresses = found;
                self.addresses.sort_by_key(|address| Some(*address) != last);
            }
            Err(error) if self.addresses.is_empty() => return Err(error.into()),
            _ => {}
        }
        Ok(())
    }

    /// Connects to the first address that accepts a connection.
    async fn connect(&mut self) -> Result<Stream, BodyError> {
        let mut failure = "its name has no address".into();
        for (at, address) in self.addresses.iter().copied().enumerate() {
            let is_last = at + 1 == self.addresses.len();
            let limit = if is_last { SEND_TIMEOUT } else { CONNECT_TIMEOUT };
            match timeout(limit, self.world.net.connect(address)).await {
                Ok(Ok(stream)) => {
                    self.addresses.swap(0, at);
                    return Ok(stream);
                }
                Ok(Err(error)) => failure = format!("{address}: {error}").into(),
                Err(_) => failure = format!("{address}: no connection in time").into(),
            }
        }
        Err(failure)
    }
}

fn since_1970(clock: &dyn Clock) -> Duration {
    clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The time between two exports of spans.
const TRACES_INTERVAL: Duration = Duration::from_secs(1);
const METRICS_INTERVAL: Duration = Duration::from_secs(15);
/// The maximum number of spans in one request.
const BATCH_SPANS_MAX: usize = 512;
/// The maximum number of requests that are sent in succession.
const BATCHES_PER_TICK_MAX: usize = 8;
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// How much of [`SEND_TIMEOUT`] the lookup of the endpoint may take.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How much of [`SEND_TIMEOUT`] connecting to an address may take if there is another address to try.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests;
