//! Metrics of consumers, operations, content rules, usage records and evidence.

use std::sync::atomic::Ordering;

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::{Life, TenantId};
use graticule_node_state::{Accounting, EvidenceQueue, UsageQueue};
use graticule_node_telemetry_core::metrics::Exposition;

/// Adds the metric families of consumers if there are any, and those of usage records if they are enabled.
pub(super) fn write(
    accounting: &Accounting,
    has_successor: impl Fn(&TenantId, &Life) -> bool,
    now: Moment,
    page: &mut Exposition,
) {
    // A copy is written, so that no worker waits for the lock meanwhile.
    let consumers = {
        let mut consumers = accounting.consumers();
        consumers.expire(now);
        consumers.forget_replaced(&has_successor);
        consumers.clone()
    };
    consumers.write(page);
    let operations = {
        let mut operations = accounting.operations();
        operations.expire(now);
        operations.forget(&has_successor);
        operations.clone()
    };
    operations.write(page);
    let rules = {
        let mut rules = accounting.rules();
        rules.expire(now);
        rules.forget(has_successor);
        rules.clone()
    };
    rules.write(page);
    if let Some(queue) = accounting.usage.get() {
        write_usage(queue, page);
    }
    if let Some(queue) = accounting.evidence.get() {
        write_evidence(queue, page);
    }
}

fn write_evidence(queue: &EvidenceQueue, page: &mut Exposition) {
    let help = "Whether the last attempt to save or sign evidence has succeeded: 1 or 0.";
    let is_writable = !queue.is_failing.load(Ordering::Relaxed);
    page.gauge("graticule_evidence_writable", help, is_writable.into());
    let help = "Records of evidence that were signed.";
    let records = queue.records.load(Ordering::Relaxed);
    page.counter("graticule_evidence_records_total", help, records as f64);
    let help = "Records of evidence that report lost time or lost counts.";
    let gaps = queue.gaps.load(Ordering::Relaxed);
    page.counter("graticule_evidence_gaps_total", help, gaps as f64);
}

fn write_usage(queue: &UsageQueue, page: &mut Exposition) {
    let help = "Usage records that wait for their export.";
    let unexported = queue.unexported.load(Ordering::Relaxed);
    page.gauge("graticule_usage_records_unexported", help, unexported as f64);
    let help = "Whether the last write of usage to the disk has succeeded: 1 or 0.";
    page.gauge("graticule_usage_writable", help, queue.is_writable().into());
    let lost = queue.lost();
    let help = "Requests that no usage record contains, because a table was full.";
    page.counter("graticule_usage_lost_requests_total", help, lost.requests as f64);
    let help = "Bytes that no usage record contains, because a table was full.";
    let bytes = lost.bytes_up.saturating_add(lost.bytes_down);
    page.counter("graticule_usage_lost_bytes_total", help, bytes as f64);
    let help = "Tokens of models that no usage record contains, because a table was full.";
    page.counter("graticule_usage_lost_tokens_total", help, lost.model.tokens() as f64);
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use graticule_node_runtime::world::World;
    use graticule_node_usage_core::Amounts;

    use super::*;

    fn samples(accounting: &Accounting) -> Vec<String> {
        let mut page = Exposition::default();
        write(accounting, |_, _| false, Moment::default(), &mut page);
        page.text().lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn usage_has_metrics_only_if_it_is_recorded() {
        let accounting = Accounting::default();
        assert!(samples(&accounting).is_empty());
        let queue = accounting
            .usage
            .get_or_init(|| Arc::new(UsageQueue::new(World::system().clock, Duration::from_hours(1))));
        queue.unexported.store(7, Ordering::Relaxed);
        queue.is_failing.store(true, Ordering::Relaxed);
        queue.lose(Amounts { requests: 1, bytes_up: 20, bytes_down: 300, ..Amounts::default() });
        let expected = [
            "graticule_usage_records_unexported 7",
            "graticule_usage_writable 0",
            "graticule_usage_lost_requests_total 1",
            "graticule_usage_lost_bytes_total 320",
            "graticule_usage_lost_tokens_total 0",
        ];
        assert_eq!(samples(&accounting), expected);
    }
}
