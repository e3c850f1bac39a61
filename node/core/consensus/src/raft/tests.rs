//! Tests of replicas: alone, in a small network, under an adversary, and against hostile messages.

use super::testing::{Random, save};
use super::*;

mod adversary;
mod codec;
mod elections;
mod hostile;
mod network;
mod replication;
mod slow_disks;

use network::Network;

const START: Moment = Moment::from_millis(1_000_000);

/// Creates a replica with an empty disk.
fn empty(id: u64) -> Replica {
    Replica::new(VoterId(id), &SavedLog::default(), id, START).unwrap()
}
