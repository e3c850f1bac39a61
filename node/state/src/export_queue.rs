//! The queue in which spans or log records wait for their export.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use graticule_node_telemetry_core::otlp::Record;
use tokio::sync::mpsc;

/// The workers' end of the queue. Never blocks: records for a full queue are dropped and counted.
#[derive(Debug)]
pub(crate) struct ExportSender<T> {
    records: mpsc::Sender<T>,
    queued_bytes: Arc<AtomicUsize>,
    pub(crate) counts: Arc<ExportCounts>,
}

/// The exporter's end of the queue. It is polled, so that no request wakes a thread.
#[derive(Debug)]
pub struct ExportQueue<T> {
    records: mpsc::Receiver<T>,
    queued_bytes: Arc<AtomicUsize>,
    pub counts: Arc<ExportCounts>,
}

/// The number of spans, log records or points of metrics by result.
#[derive(Debug, Default)]
pub struct ExportCounts {
    /// Accepted by the collector.
    pub exported: AtomicU64,
    /// Dropped because the queue was full.
    pub dropped: AtomicU64,
    /// In a request that failed, or that the collector has refused as a whole.
    pub failed: AtomicU64,
    /// Not created because of the limit per second.
    pub limited: AtomicU64,
    /// Rejected by the collector in a request that it has otherwise accepted.
    pub rejected: AtomicU64,
    /// Not sent because the tenant's rules do not permit the collector.
    pub withheld: AtomicU64,
}

impl ExportCounts {
    /// Returns the label of each result with its count.
    pub fn results(&self) -> [(&'static str, u64); 6] {
        let read = |count: &AtomicU64| count.load(Ordering::Relaxed);
        [
            ("exported", read(&self.exported)),
            ("dropped", read(&self.dropped)),
            ("failed", read(&self.failed)),
            ("limited", read(&self.limited)),
            ("rejected", read(&self.rejected)),
            ("withheld", read(&self.withheld)),
        ]
    }
}

/// Creates a queue for at most `records_max` records and [`QUEUED_BYTES_MAX`].
pub(crate) fn export_queue<T>(records_max: usize) -> (ExportSender<T>, ExportQueue<T>) {
    let (sender, receiver) = mpsc::channel(records_max);
    let queue = ExportQueue { records: receiver, queued_bytes: Arc::default(), counts: Arc::default() };
    let queued_bytes = Arc::clone(&queue.queued_bytes);
    (ExportSender { records: sender, queued_bytes, counts: Arc::clone(&queue.counts) }, queue)
}

impl<T: Record> ExportSender<T> {
    pub(crate) fn push(&self, record: T) {
        let bytes = record.text_bytes();
        let has_room = self.queued_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes <= QUEUED_BYTES_MAX;
        if !has_room || self.records.try_send(record).is_err() {
            self.queued_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.counts.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl<T> Clone for ExportSender<T> {
    fn clone(&self) -> Self {
        Self {
            records: self.records.clone(),
            queued_bytes: Arc::clone(&self.queued_bytes),
            counts: Arc::clone(&self.counts),
        }
    }
}

impl<T: Record> ExportQueue<T> {
    /// Takes the oldest record, if there is one.
    pub fn pop(&mut self) -> Option<T> {
        let record = self.records.try_recv().ok()?;
        self.queued_bytes.fetch_sub(record.text_bytes(), Ordering::Relaxed);
        Some(record)
    }

    /// Returns the number of records that wait.
    pub fn waiting(&self) -> usize {
        self.records.len()
    }
}

/// The maximum length of all texts in a queue. Clients choose the lengths of paths.
const QUEUED_BYTES_MAX: usize = 16 << 20;

#[cfg(test)]
mod tests {
    use graticule_node_routing::collector::RecordedRequest;

    use super::*;

    struct Bytes(usize);

    impl Record for Bytes {
        fn request(&self) -> Option<&RecordedRequest> {
            None
        }

        fn text_bytes(&self) -> usize {
            self.0
        }
    }

    #[test]
    fn records_beyond_the_number_or_the_bytes_are_dropped_and_counted() {
        let (sender, mut queue) = export_queue(2);
        for bytes in [QUEUED_BYTES_MAX - 2, 3, 1, 1] {
            sender.push(Bytes(bytes));
        }
        assert_eq!((queue.waiting(), queue.counts.dropped.load(Ordering::Relaxed)), (2, 2));
        queue.pop();
        sender.push(Bytes(QUEUED_BYTES_MAX - 1));
        assert_eq!(queue.waiting(), 2, "dropped and taken records hold no room");
    }
}
