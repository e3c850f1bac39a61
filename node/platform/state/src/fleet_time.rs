//! The time that most clocks of the fleet agree on, as the control runtime has last found it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use arc_swap::ArcSwapOption;
use graticule_node_consensus::fleet_clock::{FleetClock, Offset, Skew};
use graticule_node_runtime::world::Clock;

/// The time for the periods of quotas.
#[derive(Debug, Default)]
pub struct FleetTime {
    /// An [`Offset`]; 0 until the first is published.
    offset: AtomicI64,
    skew: ArcSwapOption<Skew>,
}

impl FleetTime {
    /// Returns the time in seconds since 1970.
    #[inline]
    pub fn now_s(&self, clock: &dyn Clock) -> u64 {
        match self.offset.load(Ordering::Relaxed) {
            0 => clock.wall_s(),
            offset => Offset(offset).seconds_at(clock.now()),
        }
    }

    /// Returns how this node's wall clock differs from that time, if it does.
    pub fn skew(&self) -> Option<Arc<Skew>> {
        self.skew.load_full()
    }

    /// Replaces the time, and logs when this node's clock begins or ceases to differ from it.
    pub fn publish(&self, clock: &FleetClock) {
        self.offset.store(clock.agreed().0, Ordering::Relaxed);
        match (self.skew.load().as_deref(), clock.skew()) {
            (before, after) if before == after => return,
            (None, Some(Skew { amount, is_ahead, reference, .. })) => tracing::warn!(
                seconds = amount.as_secs(),
                is_ahead,
                %reference,
                "the clock differs from those of other nodes; quotas use their time"
            ),
            (_, None) => tracing::info!("the clock agrees with those of other nodes again"),
            _ => {}
        }
        self.skew.store(clock.skew().cloned().map(Arc::new));
    }
}
