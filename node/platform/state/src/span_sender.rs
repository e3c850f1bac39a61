//! Sends the spans of traced requests from workers to the exporter.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_http::headers::TraceContext;
use graticule_node_shared::{Moment, RateLimit};
use graticule_node_telemetry::otlp::Span;
use tokio::sync::mpsc;

/// Samples requests and sends spans to the exporter. Never blocks: spans for a full queue are dropped
/// and counted.
#[derive(Debug, Clone)]
pub struct SpanSender {
    spans: mpsc::Sender<Span>,
    counts: Arc<SpanCounts>,
    /// The share of requests without a trace for which one is started.
    share: f64,
    /// Limits the number of spans per second for all workers together.
    pace: Arc<RateLimit>,
}

/// The number of spans by result, for metrics.
#[derive(Debug, Default)]
pub struct SpanCounts {
    /// Spans that the collector has accepted.
    pub exported: AtomicU64,
    /// Spans that were dropped because the queue was full.
    pub dropped: AtomicU64,
    /// Spans that could not be sent to the collector.
    pub failed: AtomicU64,
    /// Spans that were not created because of the limit per second.
    pub limited: AtomicU64,
}

impl SpanCounts {
    /// Returns the label of each result with its count.
    pub fn results(&self) -> [(&'static str, u64); 4] {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        [
            ("exported", read(&self.exported)),
            ("dropped", read(&self.dropped)),
            ("failed", read(&self.failed)),
            ("limited", read(&self.limited)),
        ]
    }
}

impl SpanSender {
    /// Creates a sender and the receiver for the exporter. A trace is started for the given share of
    /// requests without one, and at most `spans_per_second_max` spans are created.
    pub fn new(share: f64, spans_per_second_max: u32) -> (Self, mpsc::Receiver<Span>) {
        let (spans, received) = mpsc::channel(SPANS_MAX);
        let pace = Arc::new(RateLimit::new(spans_per_second_max));
        (Self { spans, counts: Arc::default(), share, pace }, received)
    }

    /// Returns whether to start a trace for a request without one. `random` is a random number.
    pub fn samples(&self, random: u32) -> bool {
        f64::from(random) < self.share * ALL
    }

    /// Returns whether to create a span for a traced request. The number of spans is limited, because
    /// clients can declare any request as traced.
    pub fn admits(&self, now: Moment) -> bool {
        let admitted = self.pace.take(now);
        if !admitted {
            self.counts.limited.fetch_add(1, Ordering::Relaxed);
        }
        admitted
    }

    /// Queues a span for the exporter.
    pub fn push(&self, span: Span) {
        if self.spans.try_send(span).is_err() {
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the number of spans by result.
    pub fn counts(&self) -> &Arc<SpanCounts> {
        &self.counts
    }
}

/// Returns the parent of a node's span: the span that was received with the request, or `None` if the
/// node has started the trace and `drawn` is the id that it has generated as parent.
pub fn parent_span(context: TraceContext, drawn: u64) -> Option<u64> {
    (context.parent != drawn.max(1)).then_some(context.parent)
}

/// The number of possible values of a random `u32`.
const ALL: f64 = 4_294_967_296.0;
/// Maximum number of queued spans.
const SPANS_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn share_determines_sampled_requests() {
        let samples = |share, random| SpanSender::new(share, 1).0.samples(random);
        assert!(samples(1.0, u32::MAX) && !samples(0.0, 0));
        assert!(samples(0.5, u32::MAX / 2) && !samples(0.5, u32::MAX / 2 + 1));
    }

    #[test]
    fn span_has_no_parent_if_node_started_trace() {
        let context = TraceContext { trace: 1, parent: 9, sampled: true };
        assert_eq!((parent_span(context, 9), parent_span(context, 8)), (None, Some(9)));
        assert_eq!(
            parent_span(TraceContext { parent: 1, ..context }, 0),
            None,
            "an id of zero is sent as one"
        );
    }
}
