//! Shares a pool among tenants: an adaptive concurrency limit, and weighted fair queues in front of it.
//!
//! Without a limit, the queue of an overloaded pool forms in its backends, which serve it in the order of arrival.
//! The limit moves that queue into the node, where a tenant only waits behind its own requests.

use graticule_node_policy::policy::{Pool, PoolLimits};

mod baseline;
mod flow;
mod limit;
mod measurement;
mod resting_load;
mod round;
mod scheduler;

pub use flow::HELD_BACK_MEMORY;
pub use measurement::ObservedCapacity;
pub use scheduler::{
    Arrival, Capacity, Ending, HeldBack, Scheduler, SharingStatus, Ticket, Verdict, WAITING_MAX,
};

impl Capacity {
    /// Returns the capacity of a shared pool. It is fixed if the pool has a `requests_max`.
    pub fn of(pool: &Pool) -> Self {
        pool.limits.requests_max.map_or(Self::Adaptive(UNPROVEN_REQUESTS_MAX), Self::Fixed)
    }
}

/// Returns how many requests a shared pool may have until the ends of their responses. Its [`Capacity`] ends at their
/// heads, so this only bounds long polls and the bodies that are being passed on.
pub fn open_requests_max(pool: &Pool) -> u32 {
    pool.limits.requests_max.map_or(PoolLimits::REQUESTS_MAX, |requests| requests + STREAMING_REQUESTS_MAX)
}

/// The most requests that a pool gets at once until its response times show room for more.
const UNPROVEN_REQUESTS_MAX: u32 = 1_024;
const STREAMING_REQUESTS_MAX: u32 = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stated_limit_is_fixed() {
        let mut pool = Pool::of([]);
        assert_eq!(Capacity::of(&pool), Capacity::Adaptive(1_024));
        pool.limits.requests_max = Some(1_024);
        assert_eq!(Capacity::of(&pool), Capacity::Fixed(1_024));
    }
}
