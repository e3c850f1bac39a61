//! The counters and gauges of one budget, which the threads of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use graticule_node_atomics::{Breaker, Moment};
use graticule_node_policy::policy::{Budget, BudgetLimit};

/// The counters of one budget at one node. They outlast changes of its limit.
#[derive(Debug, Default)]
pub struct Meter {
    /// Only for a limit of the requests in flight: those at this node.
    pub(super) in_flight: Option<Arc<Breaker>>,
    /// The requests in flight that other nodes have reported.
    pub(super) in_flight_elsewhere: AtomicU32,
    /// Only for a budget of tokens.
    pub tokens: Option<Box<TokenCounts>>,
    /// Whether the reporter is going to look at it.
    pub(super) is_queued: AtomicBool,
    admitted: AtomicU64,
    exceeded: AtomicU64,
    /// The time of the last sample, in microseconds.
    sampled: AtomicU64,
    /// Of all that is counted, and of what is within the budget.
    averages: [Average; 2],
}

/// The tokens of the requests that a [`Meter`] has counted.
#[derive(Debug, Default)]
pub struct TokenCounts {
    pub(super) used: AtomicU64,
    pub(super) exceeded: AtomicU64,
}

/// The rate of a counter at the last sample, as an exponentially weighted average.
#[derive(Debug, Default)]
struct Average {
    /// The lower half of the counter.
    counter: AtomicU32,
    /// The bits of an `f32`.
    per_second: AtomicU32,
}

/// The gauges of a budget at one node.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Reading {
    /// How the budget is enforced.
    pub enforcement: Enforcement,
    /// The part of the rate that the node may spend, from 0 to 1, if that is one for the whole tenant and all nodes.
    pub share: Option<f32>,
    /// Requests or tokens per second that the budget counts.
    pub demand: f32,
    /// Those that are within the budget.
    pub usage: f32,
}

/// How a node enforces a budget.
/// `into_str` returns the label for the admin API and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Enforcement {
    /// The budget applies to each node separately.
    #[default]
    Local,
    /// The node has no requests.
    Idle,
    /// The node counts together with all other nodes.
    Shared,
    /// The node spends only what the leader has leased to it.
    Exact,
    /// The node misses a part of what the others spend, so the fleet may exceed the budget.
    Approximate,
    /// The node rejects all requests, because the budget is strict and it has no lease.
    NoLease,
}

impl Meter {
    pub(super) fn new(budget: &Budget) -> Self {
        Self {
            in_flight: matches!(budget.limit, BudgetLimit::InFlight(_)).then(Arc::default),
            tokens: budget.is_for_models().then(Box::default),
            ..Self::default()
        }
    }

    /// Returns the number of requests that were within the budget.
    #[inline]
    pub fn admitted(&self) -> u64 {
        self.admitted.load(Ordering::Relaxed)
    }

    /// Returns the number of requests beyond the budget. A shadow budget has not rejected them.
    pub fn exceeded(&self) -> u64 {
        self.exceeded.load(Ordering::Relaxed)
    }

    /// Returns the number of requests in flight at this node, if the budget limits it; otherwise 0.
    #[inline]
    pub fn in_flight(&self) -> u32 {
        self.in_flight.as_ref().map_or(0, |breaker| breaker.in_flight())
    }

    #[inline]
    pub fn count(&self, is_admitted: bool) {
        (if is_admitted { &self.admitted } else { &self.exceeded }).fetch_add(1, Ordering::Relaxed);
    }

    /// Adds what has been counted since the last call to the averages. Only one thread may call this.
    pub(super) fn sample(&self, now: Moment) {
        let (within, beyond) = match &self.tokens {
            Some(tokens) => (tokens.used(), tokens.exceeded()),
            None => (self.admitted(), self.exceeded()),
        };
        let counters = [within.wrapping_add(beyond) as u32, within as u32];
        for ((average, faded), counter) in self.averages.iter().zip(self.rates(now)).zip(counters) {
            let events = counter.wrapping_sub(average.counter.swap(counter, Ordering::Relaxed));
            average.per_second.store((faded + events as f32 / MEMORY_SECONDS).to_bits(), Ordering::Relaxed);
        }
        self.sampled.store(now.as_micros(), Ordering::Relaxed);
    }

    /// Returns how many requests or tokens the budget counts in a second, and how many of them are within it.
    pub(super) fn rates(&self, now: Moment) -> [f32; 2] {
        let elapsed = now.since(Moment::from_micros(self.sampled.load(Ordering::Relaxed)));
        let weight = (-elapsed.as_secs_f32() / MEMORY_SECONDS).exp();
        self.averages.each_ref().map(|average| {
            let per_second = f32::from_bits(average.per_second.load(Ordering::Relaxed)) * weight;
            if per_second < PER_SECOND_MIN { 0.0 } else { per_second }
        })
    }
}

impl TokenCounts {
    /// Returns the tokens of admitted requests that have ended.
    pub fn used(&self) -> u64 {
        self.used.load(Ordering::Relaxed)
    }

    /// Returns the estimates of the requests beyond the budget.
    pub fn exceeded(&self) -> u64 {
        self.exceeded.load(Ordering::Relaxed)
    }
}

impl Enforcement {
    /// All values, in order.
    pub const ALL: [Self; 6] =
        [Self::Local, Self::Idle, Self::Shared, Self::Exact, Self::Approximate, Self::NoLease];
}

/// The time in which the weight of a request in the averages falls to 1/e.
const MEMORY_SECONDS: f32 = 2.0;
/// One request has faded to this rate after 12 s.
const PER_SECOND_MIN: f32 = 0.001;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_follow_the_counters_and_fade_without_samples() {
        let meter = Meter::default();
        for tick in 0..800 {
            (0..3).for_each(|request| meter.count(request < 2));
            meter.sample(Moment::from_millis(tick * 25));
        }
        assert_eq!(meter.rates(Moment::from_millis(19_987)).map(|rate| format!("{rate:.0}")), ["120", "80"]);
        assert!(meter.rates(Moment::from_millis(50_000)).iter().all(|rate| *rate <= 0.0));
    }

    #[test]
    fn every_enforcement_is_documented_by_its_label() {
        let page = include_str!("../../../../../docs/reference/budgets.md");
        for label in Enforcement::ALL.map(<&str>::from) {
            assert!(page.contains(&format!("\n| `{label}` | ")), "{label}");
        }
    }
}
