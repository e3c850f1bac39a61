//! The recent requests of one budget at one node, and the demand that follows from them.
//!
//! A client may spend the burst at once and then pause until it has refilled. So besides the current rate,
//! there is an average over twice that time.

use std::time::Duration;

use super::rate_estimate::RateEstimate;
use crate::Moment;
use crate::budget::Meter;
use crate::lease::portion::{Demand, WHOLE};
use crate::policy::Quota;

#[derive(Debug, Default)]
pub(super) struct Traffic {
    sampled: Moment,
    requested: Average,
    admitted: Average,
    current: RateEstimate,
    /// Until when the last request keeps the budget in use.
    active_until: Option<Moment>,
}

/// The rate of a counter as an exponentially weighted average.
#[derive(Debug, Default)]
struct Average {
    counter: u64,
    per_second: f64,
}

impl Average {
    /// Takes the value of the counter, and returns by how much it has risen.
    fn observe(&mut self, counter: u64, elapsed: Duration, memory: f64) -> u64 {
        let events = counter.saturating_sub(std::mem::replace(&mut self.counter, counter));
        self.per_second = (self.per_second * memory + events as f64) / (memory + elapsed.as_secs_f64());
        events
    }
}

impl Traffic {
    pub(super) fn new(now: Moment) -> Self {
        Self { sampled: now, ..Self::default() }
    }

    /// Reads the counters. Returns `false` if the budget was idle and still is.
    pub(super) fn sample(&mut self, meter: &Meter, quota: Option<Quota>, now: Moment) -> bool {
        let elapsed = now.since(std::mem::replace(&mut self.sampled, now));
        let admitted = meter.admitted();
        let requested = admitted + meter.exceeded();
        if self.active_until.is_none() && requested == self.requested.counter {
            return false;
        }
        let memory = quota.map_or(0.0, |quota| 2.0 * f64::from(quota.burst) / quota.rate.per_second());
        let memory = memory.max(MEMORY_SECONDS_MIN);
        self.admitted.observe(admitted, elapsed, memory);
        let events = self.requested.observe(requested, elapsed, memory);
        self.current.observe(events, elapsed, memory.max(2.0 * MEMORY_SECONDS_MIN));
        if events > 0 {
            self.active_until = Some(now + Duration::from_secs_f64(memory * MEMORIES_ACTIVE));
        } else if self.active_until.take_if(|until| *until <= now).is_some() {
            (self.requested.per_second, self.admitted.per_second) = (0.0, 0.0);
            self.current = RateEstimate::default();
        }
        true
    }

    /// Returns the average number of all requests, and of the admitted ones, per second.
    pub(super) fn averages(&self) -> [f64; 2] {
        [self.requested.per_second, self.admitted.per_second]
    }

    /// Returns the demand, or `None` if the budget is idle.
    pub(super) fn demand(&self, quota: Quota) -> Option<Demand> {
        self.active_until?;
        let share = |per_second: f64| {
            let fraction = (per_second / quota.rate.per_second()).min(1.0);
            ((fraction * f64::from(WHOLE)) as i32).unsigned_abs()
        };
        let average = self.requested.per_second;
        let current = self.current.per_second().min(average * PEAK_FACTOR_MAX);
        Some(Demand { current: share(current), average: share(average) })
    }
}

const MEMORY_SECONDS_MIN: f64 = 1.0;
/// A node without a lease spends beyond the budget, so it keeps its lease through pauses of this many memories.
const MEMORIES_ACTIVE: f64 = 10.0;
/// A few requests of a slow budget are a high rate for a moment. That must not empty the buckets of other nodes.
const PEAK_FACTOR_MAX: f64 = 8.0;
