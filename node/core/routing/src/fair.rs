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
    /// Returns the capacity of a shared pool. Any `requests_max` other than the ceiling of the adaptive limit fixes it.
    pub fn of(pool: &Pool) -> Self {
        match pool.limits.requests_max {
            None | Some(ADAPTIVE_REQUESTS_MAX) => Self::Adaptive(ADAPTIVE_REQUESTS_MAX),
            Some(requests_max) => Self::Fixed(requests_max),
        }
    }
}

/// Returns how many requests the document lets each node send to a pool at once, if it says so.
pub fn declared_capacity(pool: &Pool, is_shared: bool) -> Option<u32> {
    let is_learnt = is_shared && matches!(Capacity::of(pool), Capacity::Adaptive(_));
    if is_learnt { None } else { pool.limits.requests_max }
}

/// Returns how many requests a shared pool may have until the ends of their responses. Its [`Capacity`] ends at their
/// heads, so this only bounds long polls and the bodies that are being passed on.
pub fn open_requests_max(pool: &Pool) -> u32 {
    pool.limits.requests_max.map_or(PoolLimits::REQUESTS_MAX, |requests| requests + STREAMING_REQUESTS_MAX)
}

const ADAPTIVE_REQUESTS_MAX: u32 = 1_024;
const STREAMING_REQUESTS_MAX: u32 = 16_384;
