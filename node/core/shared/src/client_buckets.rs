//! The token buckets of single clients, in a table of fixed size that all workers share.
//!
//! A bucket is stored as the time at which it is full again (GCRA). A new client replaces the entry of its
//! set that is full first, so the table keeps the busiest clients, and a forgotten one is never limited too
//! much. Workers that add clients to one set at the same moment can miscount one request.

use std::time::Duration;

use crate::atomic::{AtomicU64, Ordering};
use crate::{BucketLevel, Moment, Quota};

/// A lock-free, set-associative table of token buckets. Keys must be uniformly distributed hashes.
#[derive(Debug)]
pub struct ClientBuckets {
    sets: Box<[[Entry; WAYS]]>,
}

#[derive(Debug, Default)]
struct Entry {
    key: AtomicU64,
    /// When the bucket is full, in nanoseconds.
    full_at: AtomicU64,
}

impl ClientBuckets {
    /// Creates a table for this number of clients. An empty table limits nothing.
    pub fn new(clients: usize) -> Self {
        Self { sets: (0..clients.div_ceil(WAYS)).map(|_| Default::default()).collect() }
    }

    /// Returns the key of every bucket that is not full, with the time until it is. A bucket that a worker
    /// replaces meanwhile may be reported with the time of the other one.
    pub fn used(&self, now: Moment) -> impl Iterator<Item = (u64, Duration)> {
        let now = now.as_micros().saturating_mul(1_000);
        self.sets.iter().flatten().filter_map(move |entry| {
            let nanos = entry.full_at().checked_sub(now).filter(|nanos| *nanos > 0)?;
            Some((entry.key.load(Ordering::Acquire), Duration::from_nanos(nanos)))
        })
    }

    /// Takes tokens from a bucket, so that it is not full before `full_at`. This never adds tokens.
    pub fn use_until(&self, key: u64, full_at: Moment) {
        if let Some(entry) = self.find(key).or_else(|| self.insert(key)) {
            entry.full_at.fetch_max(full_at.as_micros().saturating_mul(1_000), Ordering::Relaxed);
        }
    }

    /// Checks that a client has a token, without taking it. The error is the time until the next one.
    pub fn check(&self, key: u64, quota: Quota, now: Moment) -> Result<(), Duration> {
        self.find(key).map_or(Ok(()), |entry| take(entry.full_at(), quota, now).map(drop))
    }

    /// Takes one of a client's tokens. The error is the time until the next one.
    pub fn take(&self, key: u64, quota: Quota, now: Moment) -> Result<(), Duration> {
        let Some(entry) = self.find(key).or_else(|| self.insert(key)) else { return Ok(()) };
        loop {
            let full_at = entry.full_at();
            if entry.replace(full_at, take(full_at, quota, now)?) {
                return Ok(());
            }
        }
    }

    /// Takes `tokens` if the client has at least one. What is missing becomes a debt. The error is the time until
    /// the next token.
    pub fn take_on_credit(&self, key: u64, quota: Quota, tokens: u32, now: Moment) -> Result<(), Duration> {
        let Some(entry) = self.find(key).or_else(|| self.insert(key)) else { return Ok(()) };
        loop {
            let full_at = entry.full_at();
            take(full_at, quota, now)?;
            if entry.replace(full_at, charge(full_at, quota, tokens, now)) {
                return Ok(());
            }
        }
    }

    /// Takes `tokens` even from an empty bucket.
    pub fn charge(&self, key: u64, quota: Quota, tokens: u32, now: Moment) {
        if let Some(entry) = self.find(key).or_else(|| self.insert(key)) {
            entry.update(|full_at| charge(full_at, quota, tokens, now));
        }
    }

    /// Puts back tokens that were taken.
    pub fn refund(&self, key: u64, quota: Quota, tokens: u32) {
        if let Some(entry) = self.find(key) {
            entry.update(|full_at| full_at.saturating_sub(refill_nanos(quota, tokens)));
        }
    }

    /// Returns what a client's bucket contains.
    pub fn level(&self, key: u64, quota: Quota, now: Moment) -> BucketLevel {
        let now = now.as_micros().saturating_mul(1_000);
        let until_full = self.find(key).map_or(0, |entry| entry.full_at().saturating_sub(now));
        let interval = interval_nanos(quota);
        let missing = u32::try_from(until_full.div_ceil(interval)).unwrap_or(u32::MAX);
        let next_token = until_full.checked_sub(1).map_or(0, |nanos| nanos % interval + 1);
        BucketLevel {
            tokens: quota.burst.saturating_sub(missing),
            next_token: Duration::from_nanos(next_token),
        }
    }

    fn set(&self, key: u64) -> &[Entry] {
        (key as usize).checked_rem(self.sets.len()).map_or(&[], |at| &self.sets[at])
    }

    fn find(&self, key: u64) -> Option<&Entry> {
        self.set(key).iter().find(|entry| entry.key.load(Ordering::Acquire) == key)
    }

    fn insert(&self, key: u64) -> Option<&Entry> {
        let entries = self.set(key).iter().map(|entry| (entry.full_at(), entry));
        let (full_at, entry) = entries.min_by_key(|(full_at, _)| *full_at)?;
        if !entry.replace(full_at, 0) {
            return self.find(key);
        }
        entry.key.store(key, Ordering::Release);
        Some(entry)
    }
}

impl Entry {
    fn full_at(&self) -> u64 {
        self.full_at.load(Ordering::Relaxed)
    }

    fn update(&self, next: impl Fn(u64) -> u64) {
        let _ =
            self.full_at.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |full_at| Some(next(full_at)));
    }

    fn replace(&self, from: u64, to: u64) -> bool {
        self.full_at.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed).is_ok()
    }
}

/// Returns when a bucket is full after one more token was taken.
fn take(full_at: u64, quota: Quota, now: Moment) -> Result<u64, Duration> {
    let now = now.as_micros().saturating_mul(1_000);
    let interval = interval_nanos(quota);
    let next = full_at.max(now).saturating_add(interval);
    match (next - now).saturating_sub(interval.saturating_mul(quota.burst.into())) {
        0 => Ok(next),
        wait => Err(Duration::from_nanos(wait)),
    }
}

/// Returns when a bucket is full after `tokens` were taken, whether or not they are there.
fn charge(full_at: u64, quota: Quota, tokens: u32, now: Moment) -> u64 {
    full_at.max(now.as_micros().saturating_mul(1_000)).saturating_add(refill_nanos(quota, tokens))
}

/// Returns the time in which a bucket gains `tokens`. A multiple of the rounded interval would distort high rates.
fn refill_nanos(Quota { rate, .. }: Quota, tokens: u32) -> u64 {
    let nanos = u128::from(tokens) * u128::from(rate.seconds()) * 1_000_000_000;
    nanos.div_ceil(rate.requests().into()).try_into().unwrap_or(u64::MAX)
}

/// Returns the time between two tokens, which is never zero.
fn interval_nanos(Quota { rate, .. }: Quota) -> u64 {
    (u64::from(rate.seconds()) * 1_000_000_000).div_ceil(rate.requests().into())
}

/// The number of entries in which a key can be.
const WAYS: usize = 8;

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    fn quota() -> Quota {
        Quota { rate: "10/m".parse().expect("a rate"), burst: 2 }
    }

    #[test]
    fn each_client_has_its_own_burst_and_rate() {
        let table = ClientBuckets::new(8);
        let take = |key, seconds: u64| table.take(key, quota(), Moment::from_millis(seconds * 1_000));
        assert_eq!([take(1, 0), take(1, 0), take(1, 2)], [Ok(()), Ok(()), Err(Duration::from_secs(4))]);
        assert_eq!([take(2, 2), take(1, 6), take(1, 6)], [Ok(()), Ok(()), Err(Duration::from_secs(6))]);
    }

    #[test]
    fn busy_client_is_not_displaced_by_many_others() {
        let table = ClientBuckets::new(16);
        let now = Moment::default();
        while table.take(1, quota(), now).is_ok() {}
        assert!((2..10_000).all(|key| table.take(key, quota(), now).is_ok()));
        assert!(table.check(1, quota(), now).is_err());
    }
}
