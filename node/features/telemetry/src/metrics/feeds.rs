//! Metrics of the feeds of networks.

use graticule_node_state::FeedStatuses;
use graticule_node_telemetry_core::metrics::Exposition;

/// Adds the metric families if the fleet has feeds.
pub(super) fn write(statuses: &FeedStatuses, now_s: u64, page: &mut Exposition) {
    if statuses.is_empty() {
        return;
    }
    page.gauges("graticule_feed_networks", "Networks in the list of a feed; 0 without a list.");
    for (name, status) in statuses {
        page.sample(&[("feed", name.as_str())], status.networks as f64);
    }
    page.gauges("graticule_feed_age_seconds", "Time since the list of a feed was fetched or confirmed.");
    for (name, status) in statuses {
        if let Some(fetched_s) = status.fetched_s {
            page.sample(&[("feed", name.as_str())], now_s.saturating_sub(fetched_s) as f64);
        }
    }
}
