//! The state of the delivery of events, as metrics and problems.

use graticule_node_api::{Finding, WebhookStatus};
use graticule_node_diagnosis::local;
use graticule_node_telemetry_core::metrics::{Exposition, Kind};
use parking_lot::Mutex;

/// The last state of each destination.
#[derive(Debug, Default)]
pub struct WebhookReports(Mutex<Vec<WebhookStatus>>);

impl WebhookReports {
    /// Replaces the states, and logs when a delivery begins or ceases to fail.
    pub(super) fn publish(&self, statuses: Vec<WebhookStatus>) {
        let mut known = self.0.lock();
        for (at, status) in statuses.iter().enumerate() {
            let destination = &status.destination;
            match (known.get(at).and_then(|known| known.error.as_ref()), &status.error) {
                (None, Some(error)) => tracing::warn!(destination, error, "webhooks fail; retrying"),
                (Some(_), None) => tracing::info!(destination, "webhooks work again"),
                _ => {}
            }
        }
        *known = statuses;
    }

    pub fn statuses(&self) -> Vec<WebhookStatus> {
        self.0.lock().clone()
    }

    pub fn findings(&self, now_s: u64) -> Vec<Finding> {
        self.statuses().iter().filter_map(|status| local::webhook(status, now_s)).collect()
    }

    /// Adds the metric families if the node has destinations.
    pub fn write(&self, page: &mut Exposition) {
        let statuses = self.statuses();
        if statuses.is_empty() {
            return;
        }
        let help = "Events that have left the queue of a destination, by who has delivered them, if anybody.";
        page.counters("graticule_webhook_events_total", help);
        for status in &statuses {
            let results = [
                ("delivered", status.delivered),
                ("other-node", status.delivered_by_others),
                ("abandoned", status.abandoned),
            ];
            for (result, count) in results {
                page.sample(&[("destination", &status.destination), ("result", result)], count as f64);
            }
        }
        let mut write = |name, kind, help, value: fn(&WebhookStatus) -> u64| {
            page.family(name, kind, help);
            for status in &statuses {
                page.sample(&[("destination", &status.destination)], value(status) as f64);
            }
        };
        let help = "Events that wait for a destination.";
        write("graticule_webhook_events_pending", Kind::Gauge, help, |status| status.pending);
        let help = "How often an event has found no room in the queue of a destination.";
        write("graticule_webhook_events_postponed_total", Kind::Counter, help, |status| status.postponed);
        let help = "Attempts to deliver an event that have failed.";
        write("graticule_webhook_failed_attempts_total", Kind::Counter, help, |status| {
            status.failed_attempts
        });
        let help = "Whether events wait after a failed attempt, or cannot be saved: 1 or 0.";
        write("graticule_webhook_failing", Kind::Gauge, help, |status| status.error.is_some().into());
    }
}
