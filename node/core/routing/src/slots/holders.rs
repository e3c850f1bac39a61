//! Counts the slots that each client holds across all workers.
//!
//! A [`HolderKey`] identifies one client's slots at one resource, which is the unit that is counted.
//! Each worker has its own table and is the only one that writes to it, so that counting a request
//! causes no contention for cache lines. The tables are only summed up for a request that finds no free
//! slot. A table has room for [`HOLDERS_MAX`] holdings. When it is full, a new holding replaces one with
//! few slots, so that the clients with the most slots are always counted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use super::HolderKey;

/// The slot counts of all workers of a node, in one table per worker.
#[derive(Debug)]
pub struct SlotHolders {
    workers: Box<[Box<[Set]>]>,
}

/// A worker's handle: writes its own table, and reads all of them.
#[derive(Debug, Clone)]
pub struct WorkerSlotHolders {
    tables: Arc<SlotHolders>,
    worker: usize,
}

/// The entries for all holdings with the same hash bucket, in one cache line.
#[derive(Debug, Default)]
#[repr(align(64))]
struct Set([Entry; SET_HOLDERS_MAX]);

/// The slot count of one holding. The entry is free while the count is 0.
#[derive(Debug, Default)]
struct Entry {
    holder_key: AtomicU64,
    slots: AtomicU32,
}

impl SlotHolders {
    /// Creates empty tables for `workers` workers.
    pub fn new(workers: usize) -> Arc<Self> {
        let table = || (0..SETS).map(|_| Set::default()).collect();
        Arc::new(Self { workers: (0..workers).map(|_| table()).collect() })
    }

    /// Returns the handle of one worker. Workers are numbered from 0.
    pub fn worker(self: &Arc<Self>, worker: usize) -> WorkerSlotHolders {
        WorkerSlotHolders { tables: Arc::clone(self), worker }
    }
}

impl WorkerSlotHolders {
    /// Adds one slot to a holding.
    #[inline]
    pub fn enter(&self, holder_key: HolderKey) {
        let entries = self.entries(self.worker, holder_key);
        if let Some(entry) = entries.iter().find(|entry| entry.is_of(holder_key)) {
            entry.slots.store(entry.slots() + 1, Ordering::Relaxed);
        } else if let Some(entry) = entries.iter().min_by_key(|entry| entry.slots()) {
            entry.holder_key.store(holder_key.number(), Ordering::Relaxed);
            entry.slots.store(1, Ordering::Relaxed);
        }
    }

    /// Removes one slot from a holding.
    #[inline]
    pub fn leave(&self, holder_key: HolderKey) {
        let entries = self.entries(self.worker, holder_key);
        // The holding is missing if another one has replaced it.
        if let Some(entry) = entries.iter().find(|entry| entry.is_of(holder_key)) {
            entry.slots.store(entry.slots().saturating_sub(1), Ordering::Relaxed);
        }
    }

    /// Returns the number of slots of a holding at this worker.
    #[inline]
    pub fn on_this_worker(&self, holder_key: HolderKey) -> u32 {
        self.at(self.worker, holder_key)
    }

    /// Returns the number of slots of a holding at all workers.
    pub fn on_all_workers(&self, holder_key: HolderKey) -> u32 {
        (0..self.tables.workers.len()).map(|worker| self.at(worker, holder_key)).sum()
    }

    /// Returns the number of workers.
    pub fn workers(&self) -> u32 {
        self.tables.workers.len() as u32
    }

    fn at(&self, worker: usize, holder_key: HolderKey) -> u32 {
        let entries = self.entries(worker, holder_key);
        entries.iter().find(|entry| entry.is_of(holder_key)).map_or(0, Entry::slots)
    }

    /// Returns the entries that may contain a holding in a worker's table; empty if there is no such
    /// worker.
    fn entries(&self, worker: usize, holder_key: HolderKey) -> &[Entry] {
        let set =
            self.tables.workers.get(worker).and_then(|sets| sets.get(holder_key.number() as usize % SETS));
        set.map_or(&[], |Set(entries)| entries)
    }
}

impl Entry {
    fn is_of(&self, holder_key: HolderKey) -> bool {
        self.holder_key.load(Ordering::Relaxed) == holder_key.number()
    }

    fn slots(&self) -> u32 {
        self.slots.load(Ordering::Relaxed)
    }
}

/// Maximum number of holdings in a worker's table, which takes 64 KiB.
const HOLDERS_MAX: usize = 4_096;
const SET_HOLDERS_MAX: usize = 4;
const SETS: usize = HOLDERS_MAX / SET_HOLDERS_MAX;

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr};

    use graticule_node_base::client_key::ClientKey;

    use super::*;
    use crate::slots::Resource;

    fn holder_key(client: u32) -> HolderKey {
        HolderKey::new(Resource::Worker, ClientKey::of(IpAddr::V4(Ipv4Addr::from_bits(client))))
    }

    #[test]
    fn slots_are_summed_over_all_workers() {
        let holders = SlotHolders::new(2);
        let [first, second] = [0, 1].map(|worker| holders.worker(worker));
        (0..3).for_each(|_| first.enter(holder_key(1)));
        second.enter(holder_key(1));
        second.enter(holder_key(2));
        assert_eq!((first.on_this_worker(holder_key(1)), first.on_all_workers(holder_key(1))), (3, 4));
        first.leave(holder_key(1));
        assert_eq!((second.on_this_worker(holder_key(1)), second.on_all_workers(holder_key(1))), (1, 3));
        assert_eq!(first.on_all_workers(holder_key(2)), 1);
        holders.worker(2).enter(holder_key(3));
        assert_eq!(first.on_all_workers(holder_key(3)), 0, "there is no third worker");
    }

    #[test]
    fn client_with_most_slots_is_never_replaced() {
        let holders = SlotHolders::new(1).worker(0);
        (0..10).for_each(|_| holders.enter(holder_key(0)));
        (1..100_000).for_each(|client| holders.enter(holder_key(client)));
        assert_eq!(holders.on_this_worker(holder_key(0)), 10);
    }

    #[test]
    fn replaced_client_restarts_at_zero_without_underflow() {
        let holders = SlotHolders::new(1).worker(0);
        (0..100_000).for_each(|client| holders.enter(holder_key(client)));
        (0..100_000).for_each(|client| holders.leave(holder_key(client)));
        assert!((0..100_000).all(|client| holders.on_this_worker(holder_key(client)) == 0));
        holders.leave(holder_key(7));
        holders.enter(holder_key(7));
        assert_eq!(holders.on_this_worker(holder_key(7)), 1);
    }
}
