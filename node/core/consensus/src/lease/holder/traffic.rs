//! The recent requests of one budget at one node, and the demand that follows from them.
//!
//! A client may spend the burst at once and then pause until it has refilled. So besides the current rate,
//! there is an average over twice that time.

use std::time::Duration;

use graticule_node_base::Moment;
use graticule_node_policy::policy::Quota;
use graticule_node_routing::budget::Meter;

use super::rate_estimate::RateEstimate;
use crate::lease::portion::{Demand, WHOLE};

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
            self.requested.per_second = 0.0;
            self.admitted.per_second = 0.0;
            self.current = RateEstimate::default();
        }
        true
    }

    pub(super) fn is_active(&self) -> bool {
        self.active_until.is_some()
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

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::BudgetLimit;
    use graticule_node_routing::budget::Budgets;

    use super::*;
    use crate::lease::testing::{at, budgets};

    /// One budget that is sampled every 100 ms.
    struct Sampled {
        budgets: Budgets,
        quota: Quota,
        traffic: Traffic,
        millis: u64,
    }

    impl Sampled {
        fn new(keys: &str) -> Self {
            let budgets = budgets(&format!("all = {{ {keys} }}"));
            let BudgetLimit::Fleet { quota, .. } = budgets.all()[0].budget.limit else {
                panic!("not fleet-wide")
            };
            Self { budgets, quota, traffic: Traffic::new(at(0)), millis: 0 }
        }

        /// Takes `samples`, each after these numbers of admitted and rejected requests. Returns the last result.
        fn run(&mut self, samples: u64, admitted: u64, exceeded: u64) -> bool {
            let meter = &self.budgets.all()[0].meter;
            let mut is_active = false;
            for _ in 0..samples {
                (0..admitted + exceeded).for_each(|request| meter.count(request < admitted));
                self.millis += 100;
                is_active = self.traffic.sample(meter, Some(self.quota), at(self.millis));
            }
            is_active
        }

        fn demand(&self) -> Option<Demand> {
            self.traffic.demand(self.quota)
        }
    }

    #[test]
    fn budget_without_requests_is_idle() {
        let mut budget = Sampled::new("rate = '100/s'");
        assert!(!budget.run(3, 0, 0));
        assert_eq!(budget.demand(), None);
    }

    #[test]
    fn demand_is_the_share_of_the_rate_that_all_requests_would_use() {
        let mut budget = Sampled::new("rate = '100/s'");
        budget.run(200, 1, 2);
        let Demand { current, average } = budget.demand().unwrap();
        assert!(
            current.abs_diff(300_000) < 1_000 && average.abs_diff(300_000) < 1_000,
            "{current}, {average}"
        );
        let [requested, admitted] = budget.traffic.averages();
        assert!((requested - 30.0).abs() < 0.1 && (admitted - 10.0).abs() < 0.1, "{requested}, {admitted}");
    }

    #[test]
    fn flood_demands_no_more_than_the_whole_rate() {
        let mut budget = Sampled::new("rate = '10/s'");
        budget.run(20, 1, 500);
        assert_eq!(budget.demand(), Some(Demand { current: WHOLE, average: WHOLE }));
    }

    #[test]
    fn budget_becomes_idle_after_twenty_refills_of_its_burst_and_at_least_ten_seconds() {
        for (keys, seconds) in
            [("rate = '100/s', burst = 1", 10), ("rate = '100/s'", 20), ("rate = '1/s', burst = 3", 60)]
        {
            let mut budget = Sampled::new(keys);
            budget.run(1, 1, 0);
            budget.run(seconds * 10 - 1, 0, 0);
            assert!(budget.demand().is_some(), "{keys}");
            assert!(budget.run(1, 0, 0), "the sample in which it becomes idle is reported");
            assert_eq!(budget.demand(), None, "{keys}");
            assert!(budget.traffic.averages().iter().all(|average| *average <= 0.0));
            assert!(!budget.run(1, 0, 0));
        }
    }

    #[test]
    fn average_demand_outlasts_a_pause_in_which_the_current_one_ends() {
        let mut budget = Sampled::new("rate = '100/s', burst = 500");
        budget.run(600, 5, 0);
        budget.run(20, 0, 0);
        let Demand { current, average } = budget.demand().unwrap();
        assert!(current < 50_000 && average > 400_000, "{current}, {average}");
    }

    #[test]
    fn two_samples_at_the_same_time_give_a_finite_rate() {
        let mut budget = Sampled::new("rate = '100/s'");
        let meter = &budget.budgets.all()[0].meter;
        meter.count(true);
        assert!(budget.traffic.sample(meter, Some(budget.quota), at(0)));
        assert!(budget.traffic.averages().iter().all(|average| average.is_finite()));
        assert!(budget.demand().unwrap().current < WHOLE);
    }
}
