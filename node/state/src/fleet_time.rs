//! The time that most clocks of the fleet agree on, as the control runtime has last found it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use arc_swap::ArcSwapOption;
use graticule_node_consensus::fleet_clock::{FleetClock, Offset, Skew};
use graticule_node_runtime::world::Clock;

/// The time for the periods of quotas, and for all stored data that expires.
#[derive(Debug, Default)]
pub struct FleetTime {
    /// An [`Offset`]; 0 until the first is published.
    offset: AtomicI64,
    skew: ArcSwapOption<Skew>,
    passed_s: AtomicU64,
    is_compared: AtomicBool,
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

    /// Like [`now_s`](Self::now_s), with all the precision of the clocks.
    pub fn since_1970(&self, clock: &dyn Clock) -> Duration {
        match self.offset.load(Ordering::Relaxed) {
            0 => clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default(),
            offset => Duration::from_micros(clock.now().as_micros().saturating_add_signed(offset)),
        }
    }

    /// Returns a time in seconds since 1970 that has passed even if this node's clock is wrong, or 0 while none is known.
    /// Stores delete by this time only.
    pub fn passed_s(&self) -> u64 {
        self.passed_s.load(Ordering::Relaxed)
    }

    pub fn set_passed_s(&self, passed_s: u64) {
        self.passed_s.store(passed_s, Ordering::Relaxed);
    }

    /// Returns whether the clock of any peer has had a say since the start.
    pub fn is_compared(&self) -> bool {
        self.is_compared.load(Ordering::Relaxed)
    }

    /// Returns how this node's wall clock differs from that time, if it does.
    pub fn skew(&self) -> Option<Arc<Skew>> {
        self.skew.load_full()
    }

    /// Replaces the time, and logs when this node's clock begins or ceases to differ from it.
    pub fn publish(&self, clock: &FleetClock) {
        self.offset.store(clock.agreed().0, Ordering::Relaxed);
        self.is_compared.store(clock.is_compared(), Ordering::Relaxed);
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
