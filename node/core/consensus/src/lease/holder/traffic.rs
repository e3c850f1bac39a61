//! The recent requests of one budget at one node, and the demand that follows from them.
//!
//! A client may spend the burst at once and then pause until it has refilled. So besides the current rate,
//! there is an average over twice that time.

use graticule_node_atomics::{Moment, Quota};
use graticule_node_routing::budget::Meter;

use super::rate_estimate::RateEstimate;
use crate::lease::portion::{Demand, WHOLE};

#[derive(Debug)]
pub(super) struct Traffic {
    sampled: Moment,
    /// The number of requests until then, whether or not they were admitted.
    requests: u64,
    /// Requests per second, as an exponentially weighted average.
    average: f64,
    current: RateEstimate,
}

impl Traffic {
    pub(super) fn new(meter: &Meter, now: Moment) -> Self {
        let requests = meter.admitted() + meter.exceeded();
        Self { sampled: now, requests, average: 0.0, current: RateEstimate::default() }
    }

    /// Reads the counters.
    pub(super) fn sample(&mut self, meter: &Meter, quota: Quota, now: Moment) {
        let elapsed = now.since(std::mem::replace(&mut self.sampled, now));
        let requests = meter.admitted() + meter.exceeded();
        let events = requests.saturating_sub(std::mem::replace(&mut self.requests, requests));
        let memory = (2.0 * f64::from(quota.burst) / quota.rate.per_second()).max(MEMORY_SECONDS_MIN);
        let weight = self.average * memory + events as f64;
        if weight < WEIGHT_MIN {
            self.average = 0.0;
            self.current = RateEstimate::default();
            return;
        }
        self.average = weight / (memory + elapsed.as_secs_f64());
        self.current.observe(events, elapsed, memory.max(2.0 * MEMORY_SECONDS_MIN));
    }

    pub(super) fn demand(&self, quota: Quota) -> Demand {
        let share = |per_second: f64| {
            let fraction = (per_second / quota.rate.per_second()).min(1.0);
            ((fraction * f64::from(WHOLE)) as i32).unsigned_abs()
        };
        let current = self.current.per_second().min(self.average * PEAK_FACTOR_MAX);
        Demand { current: share(current), average: share(self.average) }
    }
}

const MEMORY_SECONDS_MIN: f64 = 1.0;
/// Past requests are forgotten when together they weigh less than this part of a new one.
const WEIGHT_MIN: f64 = 0.01;
/// A few requests of a slow budget are a high rate for a moment. That must not take the burst from other nodes.
const PEAK_FACTOR_MAX: f64 = 8.0;

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::BudgetLimit;
    use graticule_node_routing::budget::Budgets;

    use super::*;
    use crate::lease::testing::{at, budgets};

    /// One strict budget that is sampled every 100 ms.
    struct Sampled {
        budgets: Budgets,
        quota: Quota,
        traffic: Traffic,
        millis: u64,
    }

    impl Sampled {
        fn new(keys: &str) -> Self {
            let budgets = budgets(&format!("all = {{ {keys}, strict = true }}"));
            let limiter = &budgets.strict()[0];
            let BudgetLimit::Fleet { quota, .. } = limiter.budget.limit else { panic!("not fleet-wide") };
            let traffic = Traffic::new(&limiter.meter, at(0));
            Self { budgets, quota, traffic, millis: 0 }
        }

        /// Takes `samples`, each after these numbers of admitted and rejected requests. Returns the demand.
        fn run(&mut self, samples: u64, admitted: u64, exceeded: u64) -> Demand {
            let meter = &self.budgets.strict()[0].meter;
            for _ in 0..samples {
                (0..admitted + exceeded).for_each(|request| meter.count(request < admitted));
                self.millis += 100;
                self.traffic.sample(meter, self.quota, at(self.millis));
            }
            self.traffic.demand(self.quota)
        }
    }

    #[test]
    fn demand_is_the_share_of_the_rate_that_all_requests_would_use() {
        let Demand { current, average } = Sampled::new("rate = '100/s'").run(200, 1, 2);
        assert!(
            current.abs_diff(300_000) < 1_000 && average.abs_diff(300_000) < 1_000,
            "{current}, {average}"
        );
    }

    #[test]
    fn flood_demands_no_more_than_the_whole_rate() {
        assert_eq!(Sampled::new("rate = '10/s'").run(20, 1, 500), Demand { current: WHOLE, average: WHOLE });
    }

    #[test]
    fn single_request_is_forgotten_after_ten_refills_of_the_burst() {
        let mut budget = Sampled::new("rate = '1/s', burst = 3");
        budget.run(1, 1, 0);
        assert!(budget.run(240, 0, 0).average > 0);
        assert_eq!(budget.run(60, 0, 0), Demand::default());
    }

    #[test]
    fn requests_before_a_budget_has_become_strict_are_no_demand() {
        let mut budget = Sampled::new("rate = '100/s'");
        budget.run(1, 500, 0);
        budget.traffic = Traffic::new(&budget.budgets.strict()[0].meter, at(100));
        assert_eq!(budget.run(1, 0, 0), Demand::default());
    }

    #[test]
    fn average_demand_outlasts_a_pause_in_which_the_current_one_ends() {
        let mut budget = Sampled::new("rate = '100/s', burst = 500");
        budget.run(600, 5, 0);
        let Demand { current, average } = budget.run(20, 0, 0);
        assert!(current < 50_000 && average > 400_000, "{current}, {average}");
    }

    #[test]
    fn two_samples_at_the_same_time_give_a_finite_rate() {
        let mut budget = Sampled::new("rate = '100/s'");
        let meter = &budget.budgets.strict()[0].meter;
        meter.count(true);
        budget.traffic.sample(meter, budget.quota, at(0));
        assert!((1..WHOLE).contains(&budget.traffic.demand(budget.quota).current));
    }
}
