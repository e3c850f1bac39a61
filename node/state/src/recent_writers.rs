//! Remembers which clients have just sent a write through this node to a tenant with a primary region. This lets clients
//! without cookies read their own writes for the time of `read_after_write`.

use std::hash::Hash;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};

use graticule_node_atomics::Moment;
use graticule_node_base::text::sip_hash;

/// A lock-free hash table of fixed size, which is allocated at the first write. The high bits of an entry have the
/// millisecond at which it expires, and the low bits a part of the client's hash.
#[derive(Debug, Default)]
pub struct RecentWriters(OnceLock<Box<[Bucket]>>);

type Bucket = [AtomicU64; 4];

impl RecentWriters {
    /// Replaces the writer's entry, or else the one of its bucket that expires first. Of two writers that take the same
    /// entry at the same instant, one is forgotten.
    pub fn insert(&self, writer: impl Hash, until: Moment) {
        let buckets = self.0.get_or_init(|| (0..BUCKETS).map(|_| Bucket::default()).collect());
        let (bucket, tag) = locate(writer);
        let replaced = buckets[bucket].iter().min_by_key(|entry| {
            let entry = entry.load(Ordering::Relaxed);
            (entry & TAG_MASK != tag, entry)
        });
        if let Some(entry) = replaced {
            entry.store((millis(until) << TAG_BITS) | tag, Ordering::Relaxed);
        }
    }

    pub fn contains(&self, writer: impl Hash, now: Moment) -> bool {
        let Some(buckets) = self.0.get() else { return false };
        let (bucket, tag) = locate(writer);
        let mut entries = buckets[bucket].iter().map(|entry| entry.load(Ordering::Relaxed));
        entries.any(|entry| entry & TAG_MASK == tag && entry >> TAG_BITS > millis(now))
    }
}

/// Returns the position of a writer's bucket, and its tag.
fn locate(writer: impl Hash) -> (usize, u64) {
    let hash = sip_hash(writer);
    ((hash >> TAG_BITS) as usize % BUCKETS, hash & TAG_MASK)
}

fn millis(moment: Moment) -> u64 {
    moment.as_micros() / 1_000
}

/// They take 1 MiB.
const BUCKETS: usize = 32_768;
/// The other bits count the milliseconds of more than a century.
const TAG_BITS: u32 = 22;
const TAG_MASK: u64 = (1 << TAG_BITS) - 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writer_is_known_until_its_last_write_expires() {
        let writers = RecentWriters::default();
        assert!(!writers.contains("ann", Moment::from_millis(0)));
        for until in [5_000, 7_000] {
            writers.insert("ann", Moment::from_millis(until));
        }
        assert_eq!(
            [6_999, 7_000].map(|now| writers.contains("ann", Moment::from_millis(now))),
            [true, false]
        );
        assert!(!writers.contains("bob", Moment::from_millis(0)));
    }

    #[test]
    fn full_table_takes_new_writers_and_forgets_few_of_ten_thousand() {
        let writers = RecentWriters::default();
        for earlier in 0..500_000 {
            writers.insert(("earlier", earlier), Moment::from_millis(5_000));
        }
        for later in 0..10_000 {
            writers.insert(later, Moment::from_millis(6_000));
        }
        let forgotten = (0..10_000).filter(|later| !writers.contains(later, Moment::from_millis(1_000)));
        assert!(forgotten.count() < 10);
    }
}
