//! Checks that the clocks of a node and its leader run at the same speed.
//!
//! The leader reads its clock between the sending of an ask and the arrival of the answer. Two such readings
//! therefore bound the ratio of the clocks, and no delay causes a false alarm. A clock that does not count
//! suspended time fails the check as well.

use std::ops::Range;
use std::time::Duration;

use graticule_node_atomics::Moment;

use crate::lease::DRIFT_FACTOR;

#[derive(Debug, Default)]
pub(super) struct ClockCheck {
    /// An earlier exchange on this node's clock, with the leader's reading.
    reference: Option<(Range<Moment>, Moment)>,
    has_drifted: bool,
}

impl ClockCheck {
    /// Takes the leader's reading during an `exchange`. Returns whether the clocks agree.
    pub(super) fn observe(&mut self, exchange: Range<Moment>, leader: Moment) -> bool {
        let (earlier, leader_earlier) = self.reference.get_or_insert((exchange.clone(), leader));
        let least = exchange.start.since(earlier.end);
        let most = exchange.end.since(earlier.start);
        let possible =
            least.div_f64(DRIFT_FACTOR).saturating_sub(TOLERANCE)..=most.mul_f64(DRIFT_FACTOR) + TOLERANCE;
        let is_possible = possible.contains(&leader.since(*leader_earlier));
        if !is_possible || least >= PERIOD {
            *self = Self { reference: Some((exchange, leader)), has_drifted: !is_possible };
        }
        !self.has_drifted
    }
}

/// The time over which clocks are compared, and for which they must agree again after a drift.
const PERIOD: Duration = Duration::from_mins(5);
/// Covers the resolution of clocks.
const TOLERANCE: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the seconds of ten minutes in which a drift is reported, with exchanges of 200 ms.
    fn alarms(leader_ms: impl Fn(u64) -> u64) -> Vec<u64> {
        let mut check = ClockCheck::default();
        let is_alarm = |second: &u64| {
            let sent = second * 1_000;
            let read = Moment::from_millis(leader_ms(sent + second % 3 * 100));
            !check.observe(Moment::from_millis(sent)..Moment::from_millis(sent + 200), read)
        };
        (0..600).filter(is_alarm).collect()
    }

    #[test]
    fn only_drift_beyond_the_assumption_is_reported() {
        assert_eq!(alarms(|ms| 77_000 + ms * 1_001 / 999), [0; 0]);
        assert_eq!(alarms(|ms| ms * 999 / 1_001), [0; 0]);
        assert!(alarms(|ms| ms * 101 / 100).len() > 540);
        assert!(alarms(|ms| ms * 99 / 100).len() > 540);
    }

    #[test]
    fn uncounted_suspension_is_reported_for_five_minutes() {
        let alarms = alarms(|ms| if ms < 100_000 { ms } else { ms + 2_000 });
        assert_eq!(alarms, (100..=400).collect::<Vec<_>>());
    }
}
