//! Response rate limiting, so that forged queries cannot direct a flood of responses at somebody's network.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_atomics::Moment;

/// Counts the responses of the current second for each /24 of IPv4 and /56 of IPv6. All workers share it.
///
/// Networks with the same hash share a count. Nothing is evicted, so no flood from other addresses lifts a limit.
#[derive(Debug)]
pub struct RateLimiter {
    /// The second in the upper half, and the count in the lower one.
    slots: Box<[AtomicU64]>,
    per_second_max: u32,
    multiplier: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Respond,
    /// Send a response without records, after which a real resolver uses TCP.
    Truncate,
    Drop,
}

impl RateLimiter {
    /// A limit of 0 permits everything. `random` keeps others from knowing which networks share a count.
    pub fn new(per_second_max: u32, random: u64) -> Self {
        let slots = std::iter::repeat_with(AtomicU64::default).take(SLOTS).collect();
        Self { slots, per_second_max, multiplier: random | 1 }
    }

    pub fn admit(&self, source: IpAddr, now: Moment) -> Verdict {
        if self.per_second_max == 0 {
            return Verdict::Respond;
        }
        let hash = Self::network(source).wrapping_mul(self.multiplier) >> (u64::BITS - SLOTS.ilog2());
        let slot = &self.slots[hash as usize];
        let start = (now.as_micros() / 1_000_000) << 32;
        if slot.load(Ordering::Relaxed) < start {
            slot.fetch_max(start, Ordering::Relaxed);
        }
        match (slot.fetch_add(1, Ordering::Relaxed) as u32).checked_sub(self.per_second_max) {
            None => Verdict::Respond,
            Some(excess) if excess % 2 == 0 => Verdict::Truncate,
            Some(_) => Verdict::Drop,
        }
    }

    /// Returns a number that identifies the network of an address.
    pub fn network(address: IpAddr) -> u64 {
        match address.to_canonical() {
            IpAddr::V4(address) => u64::from(address.to_bits() >> 8),
            IpAddr::V6(address) => (address.to_bits() >> 72) as u64 | (1 << 56),
        }
    }
}

const SLOTS: usize = 1 << 16;
