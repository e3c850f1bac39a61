//! Tests of replicas: alone, in a small network, under an adversary, and against hostile messages.

use super::testing::{Chance, save};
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
