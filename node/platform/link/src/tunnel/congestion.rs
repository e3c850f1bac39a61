//! Connects congestion control to the QUIC library, and measures what a request tunnel sends.

use std::any::Any;
use std::sync::{Arc, OnceLock};
use std::time::{Instant, UNIX_EPOCH};

use graticule_node_atomics::Moment;
use graticule_node_mesh::congestion::{
    Acknowledgement, Algorithm, Backbone, INITIAL_WINDOW_BYTES, WINDOW_BYTES_MAX,
};
use graticule_node_mesh::packet_size::ORDINARY_BYTES_MAX;
use graticule_node_runtime::world::World;
use quinn::Connection;
use quinn::congestion::{self, Controller, Cubic};
use quinn_proto::RttEstimator;

use super::gauges::PathGauges;

/// The congestion control of request tunnels.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Congestion {
    algorithm: Algorithm,
    /// One point in time, by the clock of the QUIC library and by the wall clock.
    origin: (Instant, Moment),
}

impl Congestion {
    /// Selects `algorithm`. Its time is that of the wall clock at this moment, continued without jumps.
    pub fn new(algorithm: Algorithm, world: &World) -> Self {
        let wall = Moment::default() + world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self { algorithm, origin: (tokio::time::Instant::now().into_std(), wall) }
    }

    fn moment(self, instant: Instant) -> Moment {
        self.origin.1 + instant.saturating_duration_since(self.origin.0)
    }
}

/// Creates the controllers of one tunnel. It gets a new one when its peer has a new address, and keeps its gauges.
#[derive(Debug)]
pub(super) struct ControllerFactory {
    congestion: Congestion,
    gauges: OnceLock<Arc<PathGauges>>,
}

impl ControllerFactory {
    pub(super) fn new(congestion: Congestion) -> Self {
        Self { congestion, gauges: OnceLock::new() }
    }
}

impl congestion::ControllerFactory for ControllerFactory {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let congestion = self.congestion;
        let control = match congestion.algorithm {
            Algorithm::Backbone => Control::Backbone(Box::new(Backbone::new(congestion.moment(now)))),
            Algorithm::Cubic => Control::Cubic(Cubic::new(Arc::default(), now, mtu)),
        };
        let gauges = Arc::clone(self.gauges.get_or_init(|| Arc::new(PathGauges::new(now, control.window()))));
        gauges.set_packet_bytes(mtu);
        Box::new(TunnelController {
            congestion,
            control,
            gauges,
            mtu,
            has_lost_jumbo_frames: false,
            acknowledged: None,
        })
    }
}

/// Returns the gauges of a request tunnel; `None` for other connections.
pub(super) fn gauges(connection: &Connection) -> Option<Arc<PathGauges>> {
    let controller = connection.congestion_state().into_any().downcast::<TunnelController>().ok()?;
    Some(controller.gauges)
}

#[derive(Debug, Clone)]
struct TunnelController {
    congestion: Congestion,
    control: Control,
    gauges: Arc<PathGauges>,
    mtu: u16,
    /// Whether the loss that is reported next has ended the use of jumbo frames.
    has_lost_jumbo_frames: bool,
    /// The bytes that the current acknowledgement has confirmed so far, and when the last of them were sent.
    acknowledged: Option<(u64, Instant)>,
}

#[derive(Debug, Clone)]
enum Control {
    Backbone(Box<Backbone>),
    Cubic(Cubic),
}

impl Control {
    fn window(&self) -> u64 {
        match self {
            Self::Backbone(backbone) => backbone.window(),
            Self::Cubic(cubic) => cubic.window(),
        }
    }

    fn is_limited_by_loss(&self) -> bool {
        match self {
            Self::Backbone(backbone) => backbone.is_limited_by_loss(),
            Self::Cubic(cubic) => cubic.metrics().ssthresh.is_some_and(|threshold| threshold < u64::MAX),
        }
    }
}

impl Controller for TunnelController {
    fn on_sent(&mut self, now: Instant, bytes: u64, _last_packet_number: u64) {
        if let Control::Backbone(backbone) = &mut self.control {
            backbone.handle_sent(self.congestion.moment(now));
        }
        self.gauges.sent(bytes, self.mtu, now);
    }

    fn on_ack(&mut self, now: Instant, sent: Instant, bytes: u64, app_limited: bool, rtt: &RttEstimator) {
        let earlier_bytes = self.acknowledged.map_or(0, |(bytes, _)| bytes);
        self.acknowledged = Some((earlier_bytes + bytes, sent));
        if let Control::Cubic(cubic) = &mut self.control {
            cubic.on_ack(now, sent, bytes, app_limited, rtt);
        }
    }

    fn on_end_acks(&mut self, now: Instant, _in_flight: u64, app_limited: bool, _largest: Option<u64>) {
        if let Some((bytes, sent)) = self.acknowledged.take() {
            if self.gauges.take_path_change(sent) {
                match &mut self.control {
                    Control::Backbone(backbone) => backbone.handle_outage(self.congestion.moment(now)),
                    Control::Cubic(cubic) => *cubic = Cubic::new(Arc::default(), now, self.mtu),
                }
            }
            if let Control::Backbone(backbone) = &mut self.control {
                let sent_at = self.congestion.moment(sent);
                let acknowledgement = Acknowledgement { bytes, sent_at, is_backlogged: !app_limited };
                backbone.handle_acknowledgement(acknowledgement, self.congestion.moment(now));
            }
            self.gauges.delivered(bytes, app_limited, self.control.is_limited_by_loss());
        }
        self.gauges.acknowledged(now, self.control.window());
        if app_limited {
            self.gauges.ran_dry();
        }
    }

    fn on_congestion_event(&mut self, now: Instant, sent: Instant, is_persistent: bool, lost_bytes: u64) {
        // A smaller MTU is a sign of another path, and not of congestion.
        let is_outage = std::mem::take(&mut self.has_lost_jumbo_frames) || is_persistent;
        match &mut self.control {
            Control::Backbone(backbone) if is_outage => {
                backbone.handle_outage(self.congestion.moment(now));
            }
            Control::Backbone(backbone) if lost_bytes == 0 => {
                backbone.handle_mark(self.congestion.moment(sent));
            }
            Control::Backbone(backbone) => backbone.handle_loss(lost_bytes, self.congestion.moment(sent)),
            Control::Cubic(cubic) => cubic.on_congestion_event(now, sent, is_persistent, lost_bytes),
        }
        self.gauges.lost(lost_bytes);
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.has_lost_jumbo_frames = self.mtu > ORDINARY_BYTES_MAX && mtu < self.mtu;
        self.mtu = mtu;
        self.gauges.set_packet_bytes(mtu);
        match &mut self.control {
            Control::Backbone(backbone) => backbone.set_packet_bytes(mtu),
            Control::Cubic(cubic) => cubic.on_mtu_update(mtu),
        }
    }

    fn window(&self) -> u64 {
        self.control.window() + if self.gauges.may_exceed_window() { 2 * WINDOW_BYTES_MAX } else { 0 }
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(self.clone())
    }

    fn initial_window(&self) -> u64 {
        match &self.control {
            Control::Backbone(_) => INITIAL_WINDOW_BYTES,
            Control::Cubic(cubic) => cubic.initial_window(),
        }
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
