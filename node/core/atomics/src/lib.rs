//! Instants, and the lock-free state that the workers of one node share, which loom checks.
//!
//! Nothing here blocks. All other shared state is in the snapshot, which is replaced as a whole. This is a
//! crate of its own, so that loom has little to compile.

mod breaker;
mod bucket;
mod demand;
mod drain;
mod in_flight;
mod moment;
mod quota;
mod rate_limiter;
mod recent_max;
mod rejections;
mod retry_budget;
mod slot_waiters;
mod streak;
mod suspects;
mod token_bucket;

#[cfg(all(test, loom))]
mod loom_tests;

pub use breaker::{Breaker, BreakerGuard};
pub use bucket::{Bucket, Spending, Terms, Urgency};
pub use demand::{Demand, WaitingGuard};
pub use drain::Drain;
pub use in_flight::{InFlight, InFlightGauges, InFlightGuard};
pub use moment::Moment;
pub use quota::{BucketLevel, Quota, Rate, RateError};
pub use rate_limiter::RateLimit;
pub use recent_max::RecentMax;
pub use rejections::{Rejection, RejectionCounts};
pub use retry_budget::RetryBudget;
pub use slot_waiters::{SlotWaiter, SlotWaiters};
pub use streak::{Streak, StreakEvent};
pub use suspects::{PeerId, Suspects};
pub use token_bucket::{Refill, TokenBucket};

/// The atomic types used here: those of loom when models are checked.
mod atomic {
    #[cfg(loom)]
    pub(crate) use loom::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
    #[cfg(not(loom))]
    pub(crate) use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering, fence};
}
