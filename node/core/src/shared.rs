//! Lock-free state that the workers of one node share.
//!
//! Types whose interleavings matter come from `graticule-node-shared`, where loom checks them.

mod request_counters;

pub(crate) use std::sync::atomic;

pub use graticule_node_shared::{
    Breaker, BreakerGuard, ClientBuckets, Drain, InFlight, InFlightGauges, InFlightGuard, RateLimit,
    RecentMax, Refill, Rejection, RejectionCounts, RetryBudget, SlotWaiter, SlotWaiters, Streak, StreakEvent,
    Suspects, TokenBucket,
};
pub use request_counters::{DURATION_BOUNDS_MS, RequestCounters, TenantCounters, Totals};
