//! Metrics of the region's archive.

use std::sync::atomic::Ordering;

use graticule_node_archive::{Archive, Traffic};
use graticule_node_telemetry_core::metrics::Exposition;

pub(super) fn write(archive: &Archive, page: &mut Exposition) {
    let help = "Whether the last attempt of a task that uses the archive has failed: 1 or 0.";
    page.gauges("graticule_archive_failing", help);
    page.samples(
        "task",
        archive.job_statuses().iter().map(|job| (job.name, u64::from(job.failure.is_some()))),
    );

    let Traffic { gets, puts, lists, deletes, put_bytes } = archive.traffic();
    let counts = [("get", gets), ("put", puts), ("list", lists), ("delete", deletes)];
    page.counters("graticule_archive_requests_total", "Requests to the archive's storage.");
    page.samples("operation", counts.map(|(operation, count)| (operation, count.load(Ordering::Relaxed))));
    let bytes = put_bytes.load(Ordering::Relaxed) as f64;
    page.counter("graticule_archive_put_bytes_total", "Bytes of attempted writes to the archive.", bytes);
}
