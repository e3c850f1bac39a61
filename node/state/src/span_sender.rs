//! Sends the spans of traced requests from workers to the exporter.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_atomics::{Moment, RateLimit};
use graticule_node_http::headers::TraceContext;
use graticule_node_routing::collector::CollectorLocation;
use graticule_node_telemetry_core::otlp::Span;

use crate::export_queue::{ExportQueue, ExportSender, export_queue};

/// Samples requests and sends spans to the exporter. Never blocks: spans for a full queue are dropped
/// and counted.
#[derive(Debug, Clone)]
pub struct SpanSender {
    spans: ExportSender<Span>,
    pub collector: CollectorLocation,
    /// The share of requests without a trace for which one is started.
    share: f64,
    /// Limits the number of spans per second for all workers together.
    pace: Arc<RateLimit>,
}

impl SpanSender {
    /// Creates a sender and the queue for the exporter. A trace is started for the given share of
    /// requests without one, and at most `spans_per_second_max` spans are created.
    pub fn new(
        share: f64,
        spans_per_second_max: u32,
        collector: CollectorLocation,
    ) -> (Self, ExportQueue<Span>) {
        let (spans, queue) = export_queue(SPANS_MAX);
        let pace = Arc::new(RateLimit::new(spans_per_second_max));
        (Self { spans, collector, share, pace }, queue)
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
            self.spans.counts.limited.fetch_add(1, Ordering::Relaxed);
        }
        admitted
    }

    /// Queues a span for the exporter.
    pub fn push(&self, span: Span) {
        self.spans.push(span);
    }

    /// Counts a span that the collector must not get.
    pub fn count_withheld(&self) {
        self.spans.counts.withheld.fetch_add(1, Ordering::Relaxed);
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
        let samples = |share, random| SpanSender::new(share, 1, CollectorLocation::Local).0.samples(random);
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
