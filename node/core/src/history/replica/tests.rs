//! Tests of replicas: alone, in a small network, under an adversary, and against hostile messages.

use super::*;

mod adversary;
mod codec;
mod elections;
mod hostile;
mod network;
mod replication;

use network::Network;

const START: Moment = Moment::from_millis(1_000_000);

/// Creates a replica with an empty disk.
fn empty(id: u64) -> Replica {
    Replica::new(VoterId(id), &SavedLog::default(), id, START).unwrap()
}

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
        let kept = (first - disk.snapshot.position.index - 1) as usize;
        assert!(kept <= disk.entries.len(), "a gap in the log on disk");
        disk.entries.truncate(kept);
        disk.entries.extend(entries);
    }
}

/// Returns the log that the disk of `replica` should contain.
fn expected_disk(replica: &Replica) -> SavedLog {
    let entries = replica.node.log().entries();
    let start = entries.prev_position().index.get();
    let all = start + 1..=replica.last().index;
    SavedLog {
        ballot: Ballot { term: replica.term(), vote: replica.node.voted_for().map(VoterId::from) },
        snapshot: replica.snapshot_at(start).unwrap(),
        entries: all.map(|index| replica.payloads.entry(entries, index).unwrap()).collect(),
    }
}

/// A small generator of random numbers for tests.
pub(crate) struct Chance(pub(crate) u64);

impl Chance {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a number below `end`.
    pub(crate) fn below(&mut self, end: usize) -> usize {
        (self.next() % end as u64) as usize
    }

    /// Returns `true` with a probability of `per_mille` in a thousand.
    pub(crate) fn with(&mut self, per_mille: usize) -> bool {
        self.below(1_000) < per_mille
    }
}
