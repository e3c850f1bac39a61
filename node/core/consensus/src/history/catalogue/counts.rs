//! Keeps the counts of quotas in the catalogue.
//!
//! They are divided into a fixed number of records. So they do not slow down copies of the catalogue, and a count
//! disappears by the change of a record, which reaches other nodes like any other.

use std::collections::BTreeMap;

use graticule_node_routing::quota::Tally;

use super::Catalogue;
use super::record::{Record, RecordKey};
use crate::count::{Checkpoint, Count, CountKey};

impl Catalogue {
    /// Returns a count as of the last checkpoint that had it.
    pub fn count(&self, key: &CountKey) -> Option<&Count> {
        let counts = self.shard(shard_of(key));
        counts.get(counts.binary_search_by(|count| count.key.cmp(key)).ok()?)
    }

    /// Returns the limit for the count of a tally at a time, as of the last checkpoint.
    pub fn limit_of(&self, tally: &Tally, time_s: u64) -> u64 {
        if tally.top_ups.is_empty() {
            return tally.limit;
        }
        let included = self.count(&CountKey::of(tally, time_s)).map_or(0, Count::included);
        tally.limit_with(included, tally.window(time_s).end_s)
    }

    /// Returns whether counts have changed since [`Catalogue::take_unsaved`], and nothing else has.
    pub fn has_changed_only_counts(&self) -> bool {
        !self.unsaved.is_empty() && self.unsaved.iter().all(|key| matches!(key, RecordKey::Counts(_)))
    }

    pub(super) fn merge_counts(&mut self, checkpoint: &Checkpoint) {
        let mut shards = BTreeMap::new();
        for new in &checkpoint.counts {
            if self.erasures.covers_count(&new.key.name) {
                self.note_late_entry(new.key.name.tenant());
                continue;
            }
            let shard = shard_of(&new.key);
            let counts = shards.entry(shard).or_insert_with(|| self.shard(shard).to_vec());
            let at = counts.binary_search_by(|count| count.key.cmp(&new.key)).unwrap_or_else(|at| {
                counts.insert(at, Count::new(new.key.clone()));
                at
            });
            counts[at].merge(new);
        }
        for (shard, mut counts) in shards {
            counts.retain(|count| !count.key.is_past(checkpoint.now_s));
            counts.shrink_to_fit();
            self.put(Record::Counts { modified: self.index, shard, counts });
        }
    }

    fn shard(&self, shard: u16) -> &[Count] {
        match self.records.get(&RecordKey::Counts(shard)).map(AsRef::as_ref) {
            Some(Record::Counts { counts, .. }) => counts,
            _ => &[],
        }
    }
}

/// Hashes the name with FNV-1a. This is part of the stored format.
fn shard_of(key: &CountKey) -> u16 {
    let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
    (key.name.as_str().bytes().fold(0x811c_9dc5, step) % SHARDS) as u16
}

const SHARDS: u32 = 4_093;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Entry;
    use crate::history::testing::{Author, append, founded, node};

    fn key(start_s: u64) -> CountKey {
        CountKey { name: "a".parse().unwrap(), start_s, end_s: start_s + 60 }
    }

    fn entry(start_s: u64, by: &str, spent: u64) -> Entry {
        let mut count = Count::new(key(start_s));
        count.record(&node(by), spent);
        Entry::Counts(Checkpoint { now_s: start_s, counts: vec![count] })
    }

    #[test]
    fn counts_keep_their_stored_form() {
        assert_eq!(u32::from(shard_of(&key(0))), 0xe40c_292c % SHARDS);
        let stored = b"\x82\x05\x81\x82\x00\x81\x84\x83\x61a\x00\x18\x3c\x81\x82\x61n\x07\x00\x00";
        assert_eq!(entry(0, "n", 7).encode(), stored);
    }

    #[test]
    fn repeated_and_late_checkpoints_change_no_count_and_survive_a_restart() {
        let mut catalogue = founded(&Author::new(1));
        catalogue.forget_unsaved();
        append(&mut catalogue, [entry(0, "a", 5), entry(0, "b", 2), entry(0, "a", 5), entry(0, "a", 3)]);
        assert!(catalogue.has_changed_only_counts());
        let stored: Vec<_> = catalogue.encode_all().into_iter().filter_map(|(_, value)| value).collect();
        let restored = Catalogue::restore(1, 9, 9, stored.iter().map(Vec::as_slice)).unwrap();
        assert_eq!(restored.count(&key(0)).map(Count::used), Some(7));
    }

    #[test]
    fn count_of_a_past_window_is_removed() {
        let mut catalogue = founded(&Author::new(1));
        append(&mut catalogue, [entry(0, "a", 5), entry(120, "a", 1), entry(180, "a", 1)]);
        assert_eq!(
            [0, 120, 180].map(|start_s| catalogue.count(&key(start_s)).is_some()),
            [false, true, true]
        );
    }
}
