//! Lets a request that waits for a slot of a pool get one that any of the workers frees.

use std::num::NonZeroU64;
use std::sync::Arc;

use crate::atomic::{AtomicU64, Ordering};

/// The requests of all workers that wait for a slot of a pool. Any worker can free a slot for a waiting
/// request, and exactly one does.
#[derive(Debug)]
pub struct SlotWaiters {
    waiters: [Cell; WAITERS_MAX],
    /// The number of waiters registered so far.
    count: AtomicU64,
}

#[derive(Debug)]
struct Cell {
    /// The waiter's number; [`FREE`] if there is none, [`RESERVED`] while one is being written.
    waiter: AtomicU64,
    pool: AtomicU64,
}

/// The registration of a waiting request, which is removed on drop.
#[derive(Debug)]
#[must_use = "the registration is removed as soon as this is dropped"]
pub struct SlotWaiter {
    waiters: Arc<SlotWaiters>,
    at: usize,
    number: u64,
}

impl Default for SlotWaiters {
    fn default() -> Self {
        let cell = |_| Cell { waiter: AtomicU64::new(FREE), pool: AtomicU64::new(0) };
        Self { waiters: std::array::from_fn(cell), count: AtomicU64::new(0) }
    }
}

impl SlotWaiters {
    /// Registers a request that waits for a slot of the pool with this key; `None` if too many are
    /// registered.
    pub fn register(self: &Arc<Self>, pool: NonZeroU64) -> Option<SlotWaiter> {
        let at = self.waiters.iter().position(|cell| cell.replace(FREE, RESERVED))?;
        let number = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        let cell = &self.waiters[at];
        cell.pool.store(pool.get(), Ordering::Relaxed);
        // Release: a thread that reads the waiter's number also reads its pool.
        cell.waiter.store(number, Ordering::Release);
        Some(SlotWaiter { waiters: Arc::clone(self), at, number })
    }

    /// Frees one slot for each waiter, where possible. `find` returns a holder of a slot of the pool,
    /// and `free` evicts that holder. Served waiters are removed.
    pub fn serve<T>(&self, find: impl Fn(NonZeroU64) -> Option<T>, mut free: impl FnMut(T)) {
        for cell in &self.waiters {
            let number = cell.waiter.load(Ordering::Acquire);
            if matches!(number, FREE | RESERVED) {
                continue;
            }
            let found = NonZeroU64::new(cell.pool.load(Ordering::Relaxed)).and_then(&find);
            if let Some(found) = found
                && cell.replace(number, FREE)
            {
                free(found);
            }
        }
    }
}

impl Cell {
    fn replace(&self, old: u64, new: u64) -> bool {
        self.waiter.compare_exchange(old, new, Ordering::AcqRel, Ordering::Relaxed).is_ok()
    }
}

impl Drop for SlotWaiter {
    fn drop(&mut self) {
        // Has no effect if the waiter was served, because its cell then has another number.
        self.waiters.waiters[self.at].replace(self.number, FREE);
    }
}

/// Maximum number of registered waiters. Further requests wait without the help of other workers.
const WAITERS_MAX: usize = 32;
const FREE: u64 = 0;
const RESERVED: u64 = u64::MAX;

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    /// Returns the pools for whose waiters a worker frees a slot, if it can free slots of `pools`.
    fn served(waiters: &SlotWaiters, pools: &[u64]) -> Vec<u64> {
        let mut served = Vec::new();
        waiters.serve(|pool| pools.contains(&pool.get()).then_some(pool.get()), |pool| served.push(pool));
        served
    }

    fn pool(key: u64) -> NonZeroU64 {
        NonZeroU64::new(key).expect("a key")
    }

    #[test]
    fn each_waiter_is_served_once_by_a_worker_with_slots() {
        let waiters = Arc::new(SlotWaiters::default());
        let _waiters = [1, 2, 2].map(|key| waiters.register(pool(key)).unwrap());
        assert!(served(&waiters, &[3]).is_empty());
        assert_eq!(served(&waiters, &[2, 3]), [2, 2]);
        assert_eq!(served(&waiters, &[1, 2]), [1]);
        assert!(served(&waiters, &[1, 2]).is_empty());
    }

    #[test]
    fn dropped_waiter_is_not_served_and_frees_its_cell() {
        let waiters = Arc::new(SlotWaiters::default());
        let first = waiters.register(pool(1)).unwrap();
        let mut all: Vec<_> = std::iter::from_fn(|| waiters.register(pool(2))).collect();
        assert_eq!(all.len(), WAITERS_MAX - 1);
        assert_eq!(served(&waiters, &[1]), [1]);
        all.extend(waiters.register(pool(3)));
        drop(first);
        assert_eq!(served(&waiters, &[3]), [3], "dropping a served waiter keeps the next one in its cell");
        drop(all);
        assert!(served(&waiters, &[1, 2, 3]).is_empty());
    }
}
