//! The recent requests of one budget at one node, and the demand that follows from them.
//!
//! A client may spend the burst at once and then pause until it has refilled. So besides the current rate,
//! there is an average over twice that time.

use std::time::Duration;

use graticule_node_routing::budget::Meter;
use graticule_node_shared::{Moment, Quota};

use super::rate_estimate::RateEstimate;
use crate::lease::portion::{Demand, WHOLE};

#[derive(Debug)]
pub(super) struct Traffic {
    sampled: Moment,
    /// `None` until the first request, because many budgets never have one at a node.
    rates: Option<Box<Rates>>,
}

#[derive(Debug, Default)]
struct Rates {
    requested: Average,
    admitted: Average,
    current: RateEstimate,
    /// Only for a budget of tokens.
    tokens: Option<Box<TokenTraffic>>,
    /// Until when the last request keeps the budget in use.
    active_until: Option<Moment>,
}

/// The tokens of the requests. They arrive in lumps, so jumps of the rate are still detected by counting requests.
#[derive(Debug, Default)]
struct TokenTraffic {
    requested: Average,
    used: Average,
    /// What the requests in flight will add to the averages.
    reserved_per_second: f64,
    /// The rate that pays the bucket's debt in the time in which the burst refills.
    debt_per_second: f64,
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
        Self { sampled: now, rates: None }
    }

    /// Reads the counters. Returns `false` if the budget was idle and still is.
    pub(super) fn sample(&mut self, meter: &Meter, quota: Option<Quota>, now: Moment) -> bool {
        let elapsed = now.since(std::mem::replace(&mut self.sampled, now));
        if self.rates.is_none() && meter.admitted() == 0 && meter.exceeded() == 0 {
            return false;
        }
        self.rates.get_or_insert_default().sample(meter, quota, elapsed, now)
    }

    pub(super) fn is_active(&self) -> bool {
        self.rates.as_ref().is_some_and(|rates| rates.active_until.is_some())
    }

    /// Returns the average number of all requests, and of the admitted ones, per second; or that of their tokens.
    pub(super) fn averages(&self) -> [f64; 2] {
        self.rates.as_deref().map_or([0.0; 2], Rates::averages)
    }

    /// Returns the demand, or `None` if the budget is idle.
    pub(super) fn demand(&self, quota: Quota) -> Option<Demand> {
        self.rates.as_ref()?.demand(quota)
    }
}

impl Rates {
    fn sample(&mut self, meter: &Meter, quota: Option<Quota>, elapsed: Duration, now: Moment) -> bool {
        let admitted = meter.admitted();
        let requested = admitted + meter.exceeded();
        // A request to a model can end long after it was counted.
        let has_settled = meter
            .tokens
            .as_ref()
            .zip(self.tokens.as_ref())
            .is_some_and(|(counts, tokens)| counts.used() != tokens.used.counter);
        if self.active_until.is_none() && !has_settled && requested == self.requested.counter {
            return false;
        }
        let memory = quota.map_or(0.0, |quota| 2.0 * f64::from(quota.burst) / quota.rate.per_second());
        let memory = memory.max(MEMORY_SECONDS_MIN);
        self.admitted.observe(admitted, elapsed, memory);
        let events = self.requested.observe(requested, elapsed, memory);
        self.current.observe(events, elapsed, memory.max(2.0 * MEMORY_SECONDS_MIN));
        if let Some(counts) = &meter.tokens {
            let tokens = self.tokens.get_or_insert_default();
            let used = counts.used();
            tokens.used.observe(used, elapsed, memory);
            tokens.requested.observe(used.saturating_add(counts.exceeded()), elapsed, memory);
            tokens.reserved_per_second = counts.reserved() as f64 / memory;
            tokens.debt_per_second = (-meter.bucket.state(now).0).max(0.0) / (memory / 2.0);
        }
        // Without a lease, a node would pay its debt from an equal share that others have leased.
        let is_in_debt = self.tokens.as_ref().is_some_and(|tokens| tokens.debt_per_second > 0.0);
        if events > 0 || has_settled || is_in_debt {
            self.active_until = Some(now + Duration::from_secs_f64(memory * MEMORIES_ACTIVE));
        } else if self.active_until.take_if(|until| *until <= now).is_some() {
            self.requested.per_second = 0.0;
            self.admitted.per_second = 0.0;
            self.current = RateEstimate::default();
            if let Some(tokens) = &mut self.tokens {
                tokens.requested.per_second = 0.0;
                tokens.used.per_second = 0.0;
            }
        }
        true
    }

    fn averages(&self) -> [f64; 2] {
        match &self.tokens {
            Some(tokens) => [tokens.requested.per_second, tokens.used.per_second],
            None => [self.requested.per_second, self.admitted.per_second],
        }
    }

    fn demand(&self, quota: Quota) -> Option<Demand> {
        self.active_until?;
        let share = |per_second: f64| {
            let fraction = (per_second / quota.rate.per_second()).min(1.0);
            ((fraction * f64::from(WHOLE)) as i32).unsigned_abs()
        };
        let average = self.requested.per_second;
        let current = self.current.per_second().min(average * PEAK_FACTOR_MAX);
        let Some(tokens) = &self.tokens else {
            return Some(Demand { current: share(current), average: share(average) });
        };
        let trend = if average > 0.0 { current / average } else { 0.0 };
        let average = tokens.requested.per_second + tokens.reserved_per_second;
        Some(Demand {
            current: share((average * trend).max(tokens.debt_per_second)),
            average: share(average),
        })
    }
}

const MEMORY_SECONDS_MIN: f64 = 1.0;
/// A node without a lease spends beyond the budget, so it keeps its lease through pauses of this many memories.
const MEMORIES_ACTIVE: f64 = 10.0;
/// A few requests of a slow budget are a high rate for a moment. That must not empty the buckets of other nodes.
const PEAK_FACTOR_MAX: f64 = 8.0;

#[cfg(test)]
mod tests {
    use graticule_node_base::client_key::ClientKey;
    use graticule_node_http::headers::Headers;
    use graticule_node_policy::policy::{BudgetLimit, Content, TenantIndex};
    use graticule_node_routing::budget::{BudgetRequest, Budgets};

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

    #[test]
    fn demand_for_tokens_follows_what_requests_use_and_not_their_estimates() {
        let mut budget = Sampled::new("unit = 'tokens', rate = '60000/m'");
        let refill =
            graticule_node_shared::Refill { per_second: 1_000.0, capacity: 60_000, until: Moment::MAX };
        budget.budgets.all()[0].meter.bucket.set(refill, at(0));
        for _ in 0..900 {
            let request = BudgetRequest {
                content: Content {
                    method: &http::Method::POST,
                    path: "/",
                    query: "",
                    headers: &Headers::new(),
                },
                alternatives: &[],
                rule: None,
                client: ClientKey::of([192, 0, 2, 1].into()),
                address: None,
                consumer: None,
                subject: None,
                now: at(budget.millis),
            };
            let reservation = budget.budgets.reserve(TenantIndex(0), &request, 2_000).unwrap();
            budget.run(5, 0, 0);
            reservation.settle(300, at(budget.millis));
            budget.run(5, 0, 0);
        }
        let Demand { current, average } = budget.demand().unwrap();
        assert!(
            current.abs_diff(300_000) < 15_000 && average.abs_diff(300_000) < 15_000,
            "{current}, {average}"
        );
    }
}
