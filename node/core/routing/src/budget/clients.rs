//! The buckets of single clients, in one table for all budgets of a node.
//!
//! A bucket stays until it is full, so no client can displace that of another. The clients for which there is no room
//! share a small second table, which keeps the busiest of them.

use std::hash::BuildHasher;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use foldhash::fast::FixedState;
use graticule_node_atomics::{Bucket, Moment};

/// Names a bucket within its budget, in the same way at all nodes: the hash of a client, and two flags.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ClientId(pub(super) u64);

/// Names a bucket within the node: the node's number for one version of a budget, and the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct BucketKey {
    pub(super) budget: u64,
    pub(super) client: ClientId,
}

/// What the clients of one tenant occupy at this node.
#[derive(Debug, Default)]
pub(super) struct TenantUsage {
    /// Buckets in the table.
    pub(super) buckets: AtomicU32,
    /// Buckets that wait to be reported.
    pub(super) queued: AtomicU32,
}

/// A lock-free table of buckets, which grows with its contents.
#[derive(Debug)]
pub(super) struct ClientTable {
    buckets: papaya::HashMap<BucketKey, Bucket, FixedState>,
    capacity: u32,
    len: AtomicU32,
    /// The number of clients that were new since the last sweep, whether or not they got a bucket.
    newcomers: AtomicU32,
    overflow: OnceLock<Box<[[Slot; WAYS]]>>,
    hasher: FixedState,
}

#[derive(Debug, Default)]
struct Slot {
    hash: AtomicU64,
    bucket: Bucket,
}

impl ClientId {
    /// The one bucket of a limit for the whole tenant.
    pub(super) const TENANT: Self = Self(0);
    const ADDRESS: u64 = 1;
    const VERSION_1: u64 = 2;

    #[inline]
    pub(super) fn new(hash: u64, is_address: bool) -> Self {
        Self((hash | 1 << 61) << 2 | u64::from(is_address))
    }

    /// Returns the id for a hash of version 1 of the saved buckets, which has kept its lowest 40 bits.
    pub(super) fn of_version_1(hash: u64, is_address: bool) -> Self {
        Self(Self::new(hash % (1 << 40), is_address).0 | Self::VERSION_1)
    }

    pub(super) fn is_address(self) -> bool {
        self.0 & Self::ADDRESS != 0
    }

    pub(super) fn is_of_version_1(self) -> bool {
        self.0 & Self::VERSION_1 != 0
    }
}

impl ClientTable {
    /// Returns the number of buckets that a node keeps for all tenants together.
    pub(super) fn capacity_within(bytes_max: u64) -> u32 {
        (bytes_max / BUCKET_BYTES).min(BUCKETS_MAX) as u32
    }

    pub(super) fn new(capacity: u32, seed: u64) -> Self {
        Self {
            buckets: papaya::HashMap::with_capacity_and_hasher(FIRST_CAPACITY, FixedState::with_seed(seed)),
            capacity,
            len: AtomicU32::default(),
            newcomers: AtomicU32::default(),
            overflow: OnceLock::new(),
            hasher: FixedState::with_seed(seed),
        }
    }

    /// Calls `use_bucket` with the bucket of `key`, if there is one. Any other is full.
    #[inline]
    pub(super) fn find<T>(&self, key: BucketKey, use_bucket: impl FnOnce(&Bucket) -> T) -> Option<T> {
        self.buckets.pin().get(&key).or_else(|| self.find_in_overflow(key)).map(use_bucket)
    }

    /// Calls `use_bucket` with the bucket of `key`, which is created if need be. `on_overflow` is called if there is no
    /// room for it.
    #[inline]
    pub(super) fn with<T>(
        &self,
        key: BucketKey,
        usage: &TenantUsage,
        on_overflow: impl FnOnce(),
        use_bucket: impl FnOnce(&Bucket) -> T,
    ) -> T {
        let buckets = self.buckets.pin();
        if let Some(bucket) = buckets.get(&key) {
            return use_bucket(bucket);
        }
        self.newcomers.fetch_add(1, Ordering::Relaxed);
        let known = self.find_in_overflow(key);
        if !self.has_room_for(usage) {
            on_overflow();
            return use_bucket(known.unwrap_or_else(|| self.replace_in_overflow(key)));
        }
        self.len.fetch_add(1, Ordering::Relaxed);
        usage.buckets.fetch_add(1, Ordering::Relaxed);
        let bucket = buckets.get_or_insert_with(key, Bucket::default);
        if let Some(known) = known {
            bucket.use_until(known.full_at());
        }
        use_bucket(bucket)
    }

    /// Makes room for many more buckets. Otherwise, they would be spread over several tables until the next sweep.
    pub(super) fn reserve(&self, additional: usize) {
        self.buckets.pin().reserve(additional.min(self.capacity as usize));
    }

    /// Calls `visit` with every bucket of the main table. Takes long.
    pub(super) fn for_each(&self, mut visit: impl FnMut(BucketKey, &Bucket)) {
        self.buckets.pin().iter().for_each(|(key, bucket)| visit(*key, bucket));
    }

    /// Removes the buckets for which `is_kept` returns false. It gets the time at which they are full. Takes long.
    pub(super) fn sweep(&self, mut is_kept: impl FnMut(BucketKey, Moment) -> bool) {
        self.newcomers.store(0, Ordering::Relaxed);
        self.buckets.pin().retain(|key, bucket| is_kept(*key, bucket.full_at()));
        self.len.store(self.buckets.len() as u32, Ordering::Relaxed);
    }

    pub(super) fn len(&self) -> u32 {
        self.len.load(Ordering::Relaxed)
    }

    pub(super) fn newcomers(&self) -> u32 {
        self.newcomers.load(Ordering::Relaxed)
    }

    /// A tenant can have eight times the room that is free. So one alone gets most of the table, and leaves a ninth.
    fn has_room_for(&self, usage: &TenantUsage) -> bool {
        usage.buckets.load(Ordering::Relaxed) / 8 < self.capacity.saturating_sub(self.len())
    }

    #[inline]
    fn find_in_overflow(&self, key: BucketKey) -> Option<&Bucket> {
        let sets = self.overflow.get()?;
        let hash = self.hasher.hash_one(key);
        let slot = sets[hash as usize % SETS].iter().find(|slot| slot.hash.load(Ordering::Acquire) == hash);
        slot.map(|slot| &slot.bucket)
    }

    /// Gives `key` the slot of its set that is full first.
    #[cold]
    fn replace_in_overflow(&self, key: BucketKey) -> &Bucket {
        let sets = self.overflow.get_or_init(|| (0..SETS).map(|_| Default::default()).collect());
        let hash = self.hasher.hash_one(key);
        let [first, others @ ..] = &sets[hash as usize % SETS];
        let slot = others
            .iter()
            .fold(first, |one, other| std::cmp::min_by_key(one, other, |slot| slot.bucket.full_at()));
        slot.bucket.reset();
        slot.hash.store(hash, Ordering::Release);
        &slot.bucket
    }
}

const BUCKETS_MAX: u64 = 1_200_000;
/// With its key, its part of the table, and what a sweep needs to free it.
const BUCKET_BYTES: u64 = 110;
const FIRST_CAPACITY: usize = 8_192;
/// The second table has this many sets, and a client can be in any slot of one of them.
const SETS: usize = 8_192;
const WAYS: usize = 8;

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use graticule_node_atomics::{Quota, Terms};

    use super::*;

    /// Takes a token of `5/h`, and returns whether that has succeeded and whether the table had room.
    fn take(table: &ClientTable, usage: &TenantUsage, client: u64) -> (bool, bool) {
        let quota = Quota { rate: "5/h".parse().unwrap(), burst: 5 };
        let terms = Terms { quota, delay: Duration::ZERO, now: Moment::default() };
        let key = BucketKey { budget: 1, client: ClientId(client) };
        let mut has_room = true;
        let taken = table.with(key, usage, || has_room = false, |bucket| bucket.take(terms, 1, || 0.0));
        (taken.is_ok(), has_room)
    }

    #[test]
    fn invented_clients_displace_no_bucket_and_leave_room_for_other_tenants() {
        let (table, flooded) = (ClientTable::new(900, 1), TenantUsage::default());
        assert_eq!(take(&table, &flooded, 0), (true, true));
        for invented in 1..20_000 {
            (0..5).for_each(|_| assert!(take(&table, &flooded, invented).0));
        }
        assert_eq!(table.len(), 800);
        assert_eq!((0..9).filter(|_| take(&table, &flooded, 0).0).count(), 4);
        assert_eq!(take(&table, &TenantUsage::default(), 50_000), (true, true));
    }

    #[test]
    fn client_without_room_is_limited_too_and_keeps_its_level_when_there_is_room() {
        let (table, usage) = (ClientTable::new(1, 1), TenantUsage::default());
        take(&table, &usage, 0);
        assert!((0..5).all(|_| take(&table, &usage, 1) == (true, false)));
        assert_eq!(take(&table, &usage, 1), (false, false));
        table.sweep(|_, _| false);
        assert_eq!(take(&table, &usage, 1), (false, true));
    }
}
