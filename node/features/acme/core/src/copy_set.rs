//! How two nodes find the records that one of them lacks: they compare digests of buckets, and fetch those that differ.

use std::collections::BTreeSet;

use graticule_gossip_core::RegionName;
use serde::{Deserialize, Serialize};

/// Nodes compare their records in this many parts.
pub const BUCKETS: usize = 64;

/// Records that nodes copy from each other. What is sent depends on the regions of sender and receiver.
pub trait CopySet {
    type Record: Send + 'static;

    const PAGE_RECORDS_MAX: usize;

    /// Returns the region of this node.
    fn here(&self) -> &RegionName;

    /// Returns the name by which records are ordered.
    fn key(record: &Self::Record) -> &str;

    /// Returns in order what a node in `from` sends to one in `to`, of one bucket or of all.
    fn offered(
        &self,
        from: &RegionName,
        to: &RegionName,
        bucket: Option<usize>,
    ) -> impl Iterator<Item = Offered<'_, Self::Record>>;

    /// Returns a record without the keys that a node in `to` must not have.
    fn redacted(&self, record: &Self::Record, to: &RegionName) -> Self::Record;

    /// Returns a digest for each bucket of what a node in `from` sends to one in `to`.
    fn digests(&self, from: &RegionName, to: &RegionName) -> Vec<u64> {
        let mut digests = vec![0; BUCKETS];
        for Offered { bucket, digest, .. } in self.offered(from, to, None) {
            digests[bucket] ^= digest;
        }
        digests
    }

    /// Like [`digests`](Self::digests). A large set remembers them.
    fn cached_digests(&mut self, from: &RegionName, to: &RegionName) -> Vec<u64> {
        self.digests(from, to)
    }

    /// Returns the digests of the records in a bucket that a node in `from` need not send.
    fn known(&self, from: &RegionName, bucket: usize) -> BTreeSet<u64> {
        self.offered(from, self.here(), Some(bucket)).map(|offered| offered.digest).collect()
    }

    /// Answers a node in `to` with the digests of all buckets, unless their XOR is `digest`.
    fn compare(&mut self, to: &RegionName, digest: u64) -> Option<Vec<u64>> {
        let here = self.here().clone();
        let digests = self.cached_digests(&here, to);
        (digests.iter().fold(0, |all, one| all ^ one) != digest).then_some(digests)
    }

    /// Answers a node in `to` with some of the records that it lacks.
    fn page(&self, to: &RegionName, Fetch { bucket, known, after }: &Fetch) -> Page<Self::Record> {
        let mut missing = self
            .offered(self.here(), to, Some(*bucket))
            .filter(|offered| Self::key(offered.record) > after.as_str() && !known.contains(&offered.digest));
        let page = missing.by_ref().take(Self::PAGE_RECORDS_MAX);
        let records = page.map(|offered| self.redacted(offered.record, to)).collect();
        Page { records, has_more: missing.next().is_some() }
    }
}

pub struct Offered<'s, R> {
    pub(crate) bucket: usize,
    pub(crate) digest: u64,
    pub(crate) record: &'s R,
}

/// Asks for some records of a bucket whose keys follow `after`, and whose digests are not `known`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Fetch {
    pub bucket: usize,
    pub known: BTreeSet<u64>,
    pub after: String,
}

pub struct Page<R> {
    pub records: Vec<R>,
    pub has_more: bool,
}
