//! The load of this node, averaged over a second.

use std::time::Duration;

use graticule_node_atomics::Moment;

/// The exponentially weighted average of max(CPU, requests in flight / limit), with a time constant of
/// one second.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    mean: f32,
    observed: Moment,
}

impl Load {
    /// Creates the load of a node that starts at `now`. It starts as idle, so that the work of starting
    /// up does not divert requests to other nodes.
    pub fn idle(now: Moment) -> Self {
        Self { mean: 0.0, observed: now }
    }

    /// Records an observation: `cpu` as a fraction (0 to 1) of the CPU time that this node may use, and
    /// the requests in flight with their limit. A limit of 0 counts as full. Observations may come at
    /// any interval; each is weighted by the time since the previous one.
    pub fn observe(&mut self, cpu: f32, in_flight: u32, in_flight_limit: u32, now: Moment) {
        let share = if in_flight_limit == 0 { 1.0 } else { in_flight as f32 / in_flight_limit as f32 };
        let seen = if cpu.is_finite() { cpu.clamp(0.0, LOAD_MAX).max(share) } else { share }.min(LOAD_MAX);
        let weight = 1.0 - (-now.since(self.observed).as_secs_f32() / TIME_CONSTANT.as_secs_f32()).exp();
        self.mean += (seen - self.mean) * weight;
        self.observed = now.max(self.observed);
    }

    /// Returns the average: 0 is idle, 1 is the limit, and 4 the maximum.
    pub fn value(&self) -> f32 {
        self.mean
    }
}

/// Clamps a load reported by a peer to the valid range. NaN counts as full.
pub(super) fn checked(reported: f32) -> f32 {
    if reported.is_nan() { 1.0 } else { reported.clamp(0.0, LOAD_MAX) }
}

/// Higher loads are clamped to this value.
const LOAD_MAX: f32 = 4.0;
const TIME_CONSTANT: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn short_peak_hardly_raises_load() {
        let mut load = Load::idle(Moment::default());
        load.observe(LOAD_MAX, 0, 10, Moment::from_micros(20));
        assert!(load.value() < 1e-3, "{}", load.value());
    }

    #[test]
    fn higher_of_cpu_and_requests_counts() {
        let mut load = Load::idle(Moment::default());
        load.observe(0.2, 9, 10, Moment::from_millis(60_000));
        assert!((load.value() - 0.9).abs() < 1e-6);
    }

    #[test]
    fn average_follows_step_with_time_constant_of_one_second() {
        let [mut coarse, mut fine] = [Load::idle(Moment::default()); 2];
        coarse.observe(1.0, 0, 1, Moment::from_millis(1_000));
        (1..=100).for_each(|at| fine.observe(1.0, 0, 1, Moment::from_millis(at * 10)));
        // 1 - 1/e, regardless of the number of observations.
        assert!((coarse.value() - 0.632_12).abs() < 1e-4, "{}", coarse.value());
        assert!((fine.value() - 0.632_12).abs() < 1e-4, "{}", fine.value());
    }

    #[test]
    fn invalid_load_from_peer_is_clamped() {
        assert!((checked(f32::NAN) - 1.0).abs() < f32::EPSILON);
        assert!((checked(f32::INFINITY) - LOAD_MAX).abs() < f32::EPSILON);
        assert!(checked(-3.0).abs() < f32::EPSILON);
    }

    proptest! {
        #[test]
        fn average_stays_within_limits(
            seen in proptest::collection::vec((any::<f32>(), any::<u32>(), any::<u32>(), 0u64..5_000), 1..50)
        ) {
            let mut load = Load::idle(Moment::default());
            let mut now = 0;
            for (cpu, in_flight, limit, wait) in seen {
                now += wait;
                load.observe(cpu, in_flight, limit, Moment::from_millis(now));
                prop_assert!((0.0..=LOAD_MAX).contains(&load.value()), "{}", load.value());
            }
        }
    }
}
