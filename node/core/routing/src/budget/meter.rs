//! The tokens, counters and gauges of one budget, which the threads of a node share.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use graticule_node_policy::policy::{Budget, BudgetLimit};
use graticule_node_shared::{Breaker, TokenBucket};

/// The state of one budget at one node.
#[derive(Debug)]
pub struct Meter {
    pub bucket: TokenBucket,
    /// Only for a limit of the requests in flight.
    pub(super) in_flight: Option<Arc<Breaker>>,
    /// Only for a budget of tokens.
    pub tokens: Option<Box<TokenCounts>>,
    admitted: AtomicU64,
    exceeded: AtomicU64,
    /// The last [`Reading`].
    gauges: [AtomicU32; 4],
}

/// The tokens of the requests that a [`Meter`] has counted.
#[derive(Debug, Default)]
pub struct TokenCounts {
    pub(super) used: AtomicU64,
    pub(super) exceeded: AtomicU64,
    pub(super) reserved: AtomicU64,
}

/// The gauges of a budget at one node.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Reading {
    /// How the budget is enforced.
    pub enforcement: Enforcement,
    /// The node's part of the rate of a fleet-wide budget, from 0 to 1.
    pub share: f32,
    /// Requests or tokens per second that the budget counts.
    pub demand: f32,
    /// Those that are within the budget.
    pub usage: f32,
}

/// How a node enforces a budget.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Enforcement {
    /// The budget applies to each node separately.
    #[default]
    Local,
    /// The node has no requests, and therefore needs no lease.
    Idle,
    /// The node spends only what the steward has leased to it.
    Exact,
    /// The node spends an equal share or its last one, so the fleet may exceed the budget.
    Approximate,
    /// The node rejects all requests, because the budget is strict and it has no lease.
    NoLease,
}

impl Meter {
    pub(super) fn new(budget: &Budget) -> Self {
        let limit = budget.limit;
        // Rule 11: the bucket of a strict budget is empty after a start.
        let tokens = if let BudgetLimit::Fleet { quota, strict: false } = limit { quota.burst } else { 0 };
        let (admitted, exceeded, gauges) = Default::default();
        Self {
            bucket: TokenBucket::with_tokens(tokens),
            in_flight: matches!(limit, BudgetLimit::InFlight(_)).then(Arc::default),
            tokens: budget.is_for_models().then(Box::default),
            admitted,
            exceeded,
            gauges,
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

    /// Returns the number of requests in flight, if the budget limits it; otherwise 0.
    #[inline]
    pub fn in_flight(&self) -> u32 {
        self.in_flight.as_ref().map_or(0, |breaker| breaker.in_flight())
    }

    /// Returns the gauges, which may belong to two successive samples.
    pub fn reading(&self) -> Reading {
        let [enforcement, rates @ ..] = self.gauges.each_ref().map(|gauge| gauge.load(Ordering::Relaxed));
        let [share, demand, usage] = rates.map(f32::from_bits);
        let enforcement = Enforcement::ALL.get(enforcement as usize).copied().unwrap_or_default();
        Reading { enforcement, share, demand, usage }
    }

    pub fn publish(&self, Reading { enforcement, share, demand, usage }: Reading) {
        let values = [enforcement as u32, share.to_bits(), demand.to_bits(), usage.to_bits()];
        self.gauges.iter().zip(values).for_each(|(gauge, value)| gauge.store(value, Ordering::Relaxed));
    }

    #[inline]
    pub fn count(&self, is_admitted: bool) {
        (if is_admitted { &self.admitted } else { &self.exceeded }).fetch_add(1, Ordering::Relaxed);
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

    /// Returns the estimates of the requests in flight.
    pub fn reserved(&self) -> u64 {
        self.reserved.load(Ordering::Relaxed)
    }
}

impl Enforcement {
    /// All values, in order.
    pub const ALL: [Self; 5] = [Self::Local, Self::Idle, Self::Exact, Self::Approximate, Self::NoLease];

    /// Returns the label for the admin API and metrics.
    pub fn label(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Idle => "idle",
            Self::Exact => "exact",
            Self::Approximate => "approximate",
            Self::NoLease => "no-lease",
        }
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::document::testing::policy_with_budgets;
    use graticule_node_shared::Moment;

    use super::*;

    fn meter(keys: &str) -> Meter {
        Meter::new(&policy_with_budgets(&format!("a = {{ {keys} }}")).tenants[0].budgets[0])
    }

    #[test]
    fn bucket_begins_with_its_burst_unless_the_budget_is_strict() {
        let tokens = |keys| {
            let meter = meter(keys);
            std::iter::from_fn(|| meter.bucket.take(Moment::default()).ok()).count()
        };
        assert_eq!(tokens("rate = '7/s'"), 7, "the default burst is the requests of one second");
        assert_eq!(tokens("rate = '10/m'"), 1);
        assert_eq!(tokens("rate = '10/m', burst = 5"), 5);
        assert_eq!(tokens("rate = '10/m', burst = 5, strict = true"), 0);
    }

    #[test]
    fn published_reading_is_read_back_with_every_enforcement() {
        let meter = meter("rate = '7/s'");
        assert_eq!(meter.reading(), Reading::default());
        for enforcement in Enforcement::ALL {
            let reading = Reading { enforcement, share: 0.25, demand: 1e8, usage: 0.001 };
            meter.publish(reading);
            assert_eq!(meter.reading(), reading);
        }
    }

    #[test]
    fn every_enforcement_is_documented_by_its_label() {
        let page = include_str!("../../../../../docs/reference/budgets.md");
        for label in Enforcement::ALL.map(Enforcement::label) {
            assert!(page.contains(&format!("\n| `{label}` | ")), "{label}");
        }
    }
}
