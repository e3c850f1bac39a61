//! How entries and snapshots reach the other voters, and how voters change.

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(100);

fn propose(network: &mut Network, payload: impl Into<Bytes>) -> Position {
    let payload = payload.into();
    network.call(1, |replica, now| replica.propose(payload, now)).unwrap()
}

#[test]
fn entries_are_committed_on_all_voters() {
    let mut network = Network::new(3, ROUND_TRIP);
    let position = propose(&mut network, "a");
    assert_eq!(network.replicas[&VoterId(1)].status(position), ProposalStatus::InProgress);
    let committed = |network: &Network| network.replicas[&VoterId(1)].status(position).is_committed();
    assert_eq!(network.time_until(committed), ROUND_TRIP);
    propose(&mut network, "b");
    network.run(Duration::from_secs(1));
    assert!(network.committed.values().all(|committed| *committed == ["a", "b"]));
    let result = network.call(2, |replica, now| replica.propose(Bytes::new(), now));
    assert_eq!(result, Err(ReplicaError::NotLeader(Some(VoterId(1)))));
}

#[test]
fn large_backlog_is_sent_in_parts_and_once() {
    const MIB: usize = 1 << 20;
    let mut network = Network::new(3, ROUND_TRIP);
    network.cut_off = BTreeSet::from([VoterId(2)]);
    for _ in 0..8 {
        propose(&mut network, vec![7; MIB / 2]);
        network.run(Duration::from_millis(500));
    }
    // What was sent to the voter that is cut off is considered lost after a while.
    network.run(Duration::from_secs(5));
    network.cut_off.clear();
    network.payload_bytes = 0;
    let time = network.time_until(|network| network.committed[&VoterId(2)].len() == 8);
    assert!(time < Duration::from_secs(1), "{time:?}");
    assert_eq!(network.payload_bytes, 4 * MIB);
}

#[test]
fn steady_proposals_are_not_sent_more_and_more_often() {
    for round_trip in [ROUND_TRIP, 7 * ROUND_TRIP] {
        let mut network = Network::new(3, ROUND_TRIP);
        network.latency = round_trip / 2;
        for _ in 0..400 {
            propose(&mut network, "a");
            network.call(1, Replica::begin_round);
            network.run(Duration::from_millis(25));
        }
        network.run(2 * round_trip);
        assert_eq!(network.committed[&VoterId(1)].len(), 400);
        let copies = network.payload_bytes / (2 * 400);
        assert!(copies <= 4, "each voter got each entry {copies} times at a round trip of {round_trip:?}");
    }
}

#[test]
fn lost_entry_is_sent_again_after_the_next_reply() {
    let mut network = Network::new(2, ROUND_TRIP);
    for lost in 1..=3 {
        network.cut_off.insert(VoterId(2));
        propose(&mut network, "lost");
        network.run(ROUND_TRIP / 2);
        network.cut_off.clear();
        propose(&mut network, "next");
        let time = network.time_until(|network| network.committed[&VoterId(1)].len() == 2 * lost);
        assert_eq!(time, 2 * ROUND_TRIP);
    }
}

#[test]
fn voter_that_lacks_removed_entries_needs_a_snapshot() {
    let mut network = Network::new(3, ROUND_TRIP);
    network.cut_off = BTreeSet::from([VoterId(3)]);
    let last = (0..5).map(|_| propose(&mut network, "a")).last().unwrap();
    network.run(Duration::from_secs(1));
    network.call(1, |replica, _| replica.compact(last.index, usize::MAX));
    assert_eq!(network.disks[&VoterId(1)].entries, []);
    assert!(
        network.replicas[&VoterId(1)]
            .payloads
            .entry(network.replicas[&VoterId(1)].node.log().entries(), 1)
            .is_none()
    );
    network.cut_off.clear();
    network.run(Duration::from_secs(1));
    assert_eq!(network.needs_snapshot, BTreeSet::from([VoterId(3)]));
    let snapshot = network.replicas[&VoterId(1)].snapshot_at(last.index).unwrap();
    assert!(network.call(3, |replica, _| replica.install_snapshot(snapshot.clone())));
    assert!(!network.call(3, |replica, _| replica.install_snapshot(snapshot)), "it is not newer");
    propose(&mut network, "b");
    network.run(Duration::from_secs(1));
    assert_eq!(network.committed[&VoterId(3)], ["b"]);
    network.restart(1);
    network.restart(3);
    network.run(Duration::from_secs(5));
    for voter in [1, 3] {
        assert_eq!(network.committed[&VoterId(voter)], ["b"], "it is returned again after a restart");
    }
}

#[test]
fn unreachable_voter_does_not_block_and_can_be_removed() {
    let mut network = Network::new(1, ROUND_TRIP);
    network.replicas.insert(VoterId(2), empty(2));
    network.cut_off = BTreeSet::from([VoterId(2)]);
    network.call(1, |replica, _| replica.add_voter(VoterId(2))).unwrap();
    let position = propose(&mut network, "a");
    assert_eq!(network.replicas[&VoterId(1)].status(position), ProposalStatus::Committed);
    let add = |network: &mut Network, id| network.call(1, |replica, _| replica.add_voter(VoterId(id)));
    let remove = |network: &mut Network, id| network.call(1, |replica, _| replica.remove_voter(VoterId(id)));
    assert_eq!(add(&mut network, 3), Err(ReplicaError::ChangeInProgress));
    assert_eq!(remove(&mut network, 1), Err(ReplicaError::ChangeInProgress));
    assert_eq!(remove(&mut network, 2), Ok(()));
    assert_eq!(remove(&mut network, 2), Err(ReplicaError::NotVoter));
    assert_eq!(remove(&mut network, 1), Err(ReplicaError::LastVoter));
    assert_eq!(add(&mut network, 1), Err(ReplicaError::AlreadyVoter));
}

#[test]
fn leader_that_removes_itself_is_replaced() {
    let mut network = Network::new(3, ROUND_TRIP);
    network.call(1, |replica, _| replica.remove_voter(VoterId(1))).unwrap();
    network.run(Duration::from_secs(5));
    assert_eq!(network.leader(), Some(VoterId(2)));
    let voters = network.replicas[&VoterId(2)].voters();
    assert_eq!(voters.voters().collect::<Vec<_>>(), [VoterId(2), VoterId(3)]);
}

#[test]
fn removal_ends_even_if_its_last_entry_exists_only_on_the_removed_leader() {
    let mut network = Network::new(2, ROUND_TRIP);
    network.call(1, |replica, _| replica.remove_voter(VoterId(1))).unwrap();
    let is_alone = |network: &Network, id| network.replicas[&VoterId(id)].voters().voters().eq([VoterId(2)]);
    network.time_until(|network| is_alone(network, 1));
    network.cut_off = BTreeSet::from([VoterId(1)]);
    network.run(Duration::from_secs(1));
    network.restart(1);
    assert!(is_alone(&network, 1) && !is_alone(&network, 2));
    network.cut_off.clear();
    network.run(Duration::from_secs(20));
    assert!(is_alone(&network, 2));
    assert_eq!(network.leader(), Some(VoterId(2)));
}

#[test]
fn voter_that_belongs_to_a_history_cannot_found_another() {
    let mut network = Network::new(2, ROUND_TRIP);
    for voter in [1, 2] {
        assert_eq!(network.call(voter, Replica::found), Err(ReplicaError::NotEmpty));
    }
    let mut invited = empty(3);
    let (term, previous) = (1, Position { term: 1, index: 9 });
    let call = AppendCall { term, round: 1, commit_index: 9, previous, entries: Vec::new() };
    invited.receive(VoterId(1), VoterMessage::AppendCall(call), START);
    assert_eq!((invited.last().index, invited.found(START)), (0, Err(ReplicaError::NotEmpty)));
    let too_large = Bytes::from(vec![0; PAYLOAD_BYTES_MAX + 1]);
    let result = network.call(1, |replica, now| replica.propose(too_large, now));
    assert_eq!(result, Err(ReplicaError::TooLarge));
}
