//! The congestion control of clients' connections: the library's CUBIC behind a [`LossFilter`].

use std::any::Any;
use std::sync::Arc;
use std::time::Instant;

use graticule_node_atomics::Moment;
use graticule_node_mesh::congestion::{LossFilter, RoundTrip};
use quinn_proto::RttEstimator;
use quinn_proto::congestion::{self, Controller, Cubic};

#[derive(Debug)]
pub(super) struct ControllerFactory;

impl congestion::ControllerFactory for ControllerFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Box::new(FilteredCubic::new(now, mtu))
    }
}

#[derive(Debug, Clone)]
struct FilteredCubic {
    cubic: Cubic,
    filter: LossFilter,
    created_at: Instant,
    /// The bytes that the current acknowledgement has confirmed so far.
    acknowledged: Option<(u64, RoundTrip)>,
    /// The lost bytes that CUBIC was not told about, in all transfers.
    hidden_bytes: u64,
}

impl FilteredCubic {
    fn new(now: Instant, mtu: u16) -> Self {
        Self {
            cubic: Cubic::new(Arc::default(), now, mtu),
            filter: LossFilter::default(),
            created_at: now,
            acknowledged: None,
            hidden_bytes: 0,
        }
    }
}

impl Controller for FilteredCubic {
    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        self.cubic.on_ack(now, sent, bytes, app_limited, rtt);
        self.acknowledged.get_or_insert_with(|| (0, RoundTrip { smoothed: rtt.get(), min: rtt.min() })).0 +=
            bytes;
    }

    fn on_end_acks(&mut self, now: Instant, _in_flight: u64, _app_limited: bool, _largest: Option<u64>) {
        if let Some((bytes, round_trip)) = self.acknowledged.take() {
            let now = Moment::default() + now.saturating_duration_since(self.created_at);
            self.filter.handle_acknowledgement(bytes, round_trip, now);
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        // Without lost bytes, it is a router's mark of congestion (ECN).
        let is_congestion = self.filter.handle_loss(lost_bytes) || lost_bytes == 0 || is_persistent;
        if is_congestion || self.hidden_bytes >= HIDDEN_BYTES_MAX {
            self.cubic.on_congestion_event(now, sent, is_persistent, lost_bytes);
        } else {
            self.hidden_bytes += lost_bytes;
        }
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        self.cubic.window()
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

/// Beyond this, a connection is plain CUBIC. Each segment of a video is a new transfer, so it would otherwise never yield.
const HIDDEN_BYTES_MAX: u64 = 128 * 1024;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn video_yields_although_each_segment_has_little_loss() {
        const SEGMENT_BYTES: u64 = 1_500_000;
        let start = tokio::time::Instant::now().into_std();
        let mut controller = FilteredCubic::new(start, 1_200);
        let round_trip = RoundTrip { smoothed: Duration::from_millis(50), min: Duration::from_millis(50) };
        let windows = [1, 2, 3, 4, 5].map(|segment| {
            let now = start + Duration::from_secs(4 * segment);
            controller.acknowledged = Some((SEGMENT_BYTES, round_trip));
            controller.on_end_acks(now, 0, false, None);
            controller.on_congestion_event(now, now, false, SEGMENT_BYTES * 4 / 100);
            controller.window()
        });
        assert_eq!(windows[0], controller.initial_window());
        assert!(windows[4] < controller.initial_window(), "{windows:?}");
    }
}
