//! The time of records, which goes on when the clock steps back a little, or cannot be trusted.

use graticule_node_atomics::Moment;
use graticule_node_evidence_core::CLOCK_TOLERANCE_S;

/// Follows the wall clock forward. While that is behind, it runs 1 % slow, until both agree again.
#[derive(Debug, Default)]
pub(crate) struct SteadyTime {
    /// The last time that was not ahead of the wall clock, in milliseconds since 1970, and its moment.
    anchor: Option<(u64, Moment)>,
}

/// What a clock has shown at a moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reading {
    /// Since 1970.
    pub(crate) time_ms: u64,
    pub(crate) at: Moment,
    /// Whether it is the time of the fleet, or there is no peer to ask.
    pub(crate) is_trusted: bool,
}

impl SteadyTime {
    /// Returns the time of records. It is at least `signed_ms`, unless a trusted clock is far behind that.
    pub(crate) fn follow(&mut self, clock: Reading, signed_ms: u64) -> Reading {
        let steady_ms = self.anchor.map_or(0, |(anchor_ms, at)| {
            anchor_ms.saturating_add(clock.at.since(at).as_millis() as u64 * 99 / 100)
        });
        let held_ms = steady_ms.max(signed_ms).max(clock.time_ms);
        let time_ms = if clock.refutes(held_ms) { clock.time_ms } else { held_ms };
        if time_ms != steady_ms {
            self.anchor = Some((time_ms, clock.at));
        }
        Reading { time_ms, ..clock }
    }
}

impl Reading {
    /// Returns whether `time_ms` is so far ahead that a chain has to be set back.
    pub(crate) fn refutes(self, time_ms: u64) -> bool {
        self.is_trusted && time_ms.saturating_sub(self.time_ms) > CLOCK_TOLERANCE_S * 1_000
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(time: &mut SteadyTime, wall_s: u64, elapsed_s: u64, is_trusted: bool) -> u64 {
        let clock =
            Reading { time_ms: wall_s * 1_000, at: Moment::from_millis(elapsed_s * 1_000), is_trusted };
        time.follow(clock, 0).time_ms / 1_000
    }

    #[test]
    fn time_goes_on_after_a_step_back_and_returns_to_the_clock() {
        let mut time = SteadyTime::default();
        let mut read = |wall_s, elapsed_s| read(&mut time, wall_s, elapsed_s, true);
        assert_eq!(read(5_000, 0), 5_000);
        // The clock steps back by 10 s.
        assert_eq!(read(5_090, 100), 5_099);
        assert_eq!(read(5_990, 1_000), 5_990);
        assert_eq!(read(6_990, 2_000), 6_990);
        assert_eq!(read(9_000, 2_001), 9_000, "a step forward is followed at once");
    }

    #[test]
    fn long_step_back_is_followed_once_the_clock_is_trusted() {
        let time = &mut SteadyTime::default();
        assert_eq!(read(time, 5_000, 0, false), 5_000);
        assert_eq!(read(time, 1_100, 100, false), 5_099);
        assert_eq!(read(time, 1_101, 101, true), 1_101);
        assert_eq!(read(time, 1_102, 102, false), 1_102);
    }
}
