//! The metrics of the call log.

use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_telemetry_core::metrics::Exposition;

use crate::CallLog;

#[derive(Debug, Default)]
pub(crate) struct Counts {
    pub(crate) calls: AtomicU64,
    pub(crate) lost: AtomicU64,
    pub(crate) evicted_files: AtomicU64,
    pub(crate) bytes: AtomicU64,
}

/// Adds the metric families, if the node has a call log.
pub fn write(log: Option<&CallLog>, page: &mut Exposition) {
    let Some(log) = log else { return };
    let counts = log.counts();
    let value = |count: &AtomicU64| count.load(Ordering::Relaxed) as f64;
    let help = "Calls that the call log has counted.";
    page.counter("graticule_call_log_calls_total", help, value(&counts.calls));
    let help = "Calls that are missing in the call log because its queue or the disk was full.";
    page.counter("graticule_call_log_lost_total", help, value(&counts.lost));
    let help = "Files that were deleted before their time, to stay within calls.bytes_max.";
    page.counter("graticule_call_log_evicted_files_total", help, value(&counts.evicted_files));
    let help = "The room that the call log and the daily totals take on the disk.";
    page.gauge("graticule_call_log_bytes", help, value(&counts.bytes));
    let help = "Whether the disk has accepted the last write of the call log: 1 or 0.";
    let is_writable = !log.files.is_failing();
    page.gauge("graticule_call_log_writable", help, is_writable.into());
}
