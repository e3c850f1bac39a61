//! The time of records, which goes on when the clock steps back.

use graticule_node_shared::Moment;

/// Follows the wall clock forward. While that is behind, it runs 1 % slow, until both agree again.
#[derive(Debug, Default)]
pub(crate) struct SteadyTime {
    /// The last time that was not ahead of the wall clock, in seconds since 1970, and its moment.
    anchor: Option<(u64, Moment)>,
}

impl SteadyTime {
    /// Returns the seconds since 1970, which are at least `least_s`.
    pub(crate) fn now_s(&mut self, least_s: u64, now: Moment) -> u64 {
        let steady_s = self.anchor.map_or(0, |(anchor_s, at)| {
            anchor_s.saturating_add(now.since(at).as_millis() as u64 * 99 / 100_000)
        });
        if least_s > steady_s {
            self.anchor = Some((least_s, now));
        }
        least_s.max(steady_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_after_a_step_back_and_returns_to_the_clock() {
        let mut time = SteadyTime::default();
        let mut read = |wall_s, elapsed_s: u64| time.now_s(wall_s, Moment::from_millis(elapsed_s * 1_000));
        assert_eq!(read(5_000, 0), 5_000);
        // The clock steps back by 10 s.
        assert_eq!(read(5_090, 100), 5_099);
        assert_eq!(read(5_990, 1_000), 5_990);
        assert_eq!(read(6_990, 2_000), 6_990);
        assert_eq!(read(9_000, 2_001), 9_000, "a step forward is followed at once");
    }
}
