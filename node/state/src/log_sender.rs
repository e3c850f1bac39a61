//! Sends the lines of the access log from workers to the exporter.

use std::cell::RefCell;
use std::sync::atomic::Ordering;
use std::time::Duration;

use graticule_node_routing::collector::{CollectorLocation, RecordedRequest};
use graticule_node_telemetry_core::access_log::{Entry, Timestamps};
use graticule_node_telemetry_core::otlp::LogLine;

use crate::export_queue::{ExportQueue, ExportSender, export_queue};

/// Sends the lines of one worker to the exporter. Never blocks: lines for a full queue are dropped and counted.
#[derive(Debug, Clone)]
pub struct LogSender {
    lines: ExportSender<LogLine>,
    pub collector: CollectorLocation,
    timestamps: RefCell<Timestamps>,
}

impl LogSender {
    /// Creates a sender and the queue for the exporter.
    pub fn new(collector: CollectorLocation) -> (Self, ExportQueue<LogLine>) {
        let (lines, queue) = export_queue(LINES_MAX);
        (Self { lines, collector, timestamps: RefCell::default() }, queue)
    }

    /// Queues the line of an entry. `request` is `None` for an entry without a tenant, and `trace` has the ids of the
    /// request's trace and of this node's span.
    pub fn push(&self, entry: &Entry<'_>, request: Option<RecordedRequest>, trace: Option<(u128, u64)>) {
        let mut text = Vec::with_capacity(LINE_BYTES_USUAL);
        entry.write(&mut self.timestamps.borrow_mut(), &mut text);
        let ended = Duration::from_micros(entry.ended_us);
        self.lines.push(LogLine { ended, status: entry.outcome.status, trace, request, text });
    }

    /// Counts a line that the collector must not get.
    pub fn count_withheld(&self) {
        self.lines.counts.withheld.fetch_add(1, Ordering::Relaxed);
    }
}

/// Maximum number of queued lines.
const LINES_MAX: usize = 16_384;
const LINE_BYTES_USUAL: usize = 512;
