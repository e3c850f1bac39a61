//! What tests need to run replicas: a disk and random numbers.

use crate::raft::{Save, SavedLog};

/// Makes a change on a disk, like a caller of a replica must.
pub(crate) fn save(disk: &mut SavedLog, save: Save) {
    if let Some(ballot) = save.ballot {
        disk.ballot = ballot;
    }
    if let Some(snapshot) = save.snapshot {
        let removed = (snapshot.position.index - disk.snapshot.position.index) as usize;
        disk.entries.drain(..removed.min(disk.entries.len()));
        disk.snapshot = snapshot;
    }
    if let Some((first, entries)) = save.append {
        let retained = (first - disk.snapshot.position.index - 1) as usize;
        assert!(retained <= disk.entries.len(), "a gap in the log on disk");
        disk.entries.truncate(retained);
        disk.entries.extend(entries);
    }
}

/// A small generator of random numbers for tests.
#[derive(Debug)]
pub(crate) struct Random(pub u64);

impl Random {
    pub(crate) fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        (self.draw() % end as u64) as usize
    }

    /// Returns `true` with a probability of `per_mille` in a thousand.
    pub(crate) fn with(&mut self, per_mille: usize) -> bool {
        self.below(1_000) < per_mille
    }
}
