//! The metric of problems. It has the last list that was published, and tells the publisher that somebody reads it.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_diagnosis::ProblemSeries;
use graticule_node_telemetry_core::metrics::Exposition;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

#[derive(Debug, Default)]
pub struct ProblemMetrics {
    /// `None` while there is no current list.
    series: watch::Sender<Option<Arc<ProblemSeries>>>,
    readers: Notify,
}

impl ProblemMetrics {
    pub(crate) fn write(&self, names_tenants: bool, page: &mut Exposition) {
        self.readers.notify_one();
        let series = self.series.borrow().clone();
        let help = "Whether the node has a current list of the fleet's problems: 1 or 0.";
        page.gauge("graticule_problems_known", help, series.is_some().into());
        page.gauges("graticule_problems", "The problems of the whole fleet, as in `graticule status`.");
        let Some(series) = series else { return };
        let series = if names_tenants { series } else { Arc::new(series.without_tenants()) };
        for (values, count) in series.counts() {
            let labels: Vec<_> =
                ProblemSeries::LABELS.into_iter().zip(values.iter().map(String::as_str)).collect();
            page.sample(&labels, count.into());
        }
    }

    /// Returns the series, or `None` if there are none within `patience`.
    pub async fn read(&self, patience: Duration) -> Option<Arc<ProblemSeries>> {
        self.readers.notify_one();
        let _ = timeout(patience, self.series.subscribe().wait_for(Option::is_some)).await;
        self.series.borrow().clone()
    }

    pub fn publish(&self, series: Option<ProblemSeries>) {
        self.series.send_replace(series.map(Arc::new));
    }

    /// Returns when the series have been read since this last returned.
    pub async fn until_read(&self) {
        self.readers.notified().await;
    }
}
