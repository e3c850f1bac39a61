//! Voters whose disks take longer than they wait for a leader, and voters that abstain from leading.

use super::*;

/// Returns three voters that take these times to save, in milliseconds.
fn network(save_times: [u64; 3]) -> Network {
    let mut network = Network::new(3, Duration::from_millis(100));
    network.save_times = (1..).map(VoterId).zip(save_times.map(Duration::from_millis)).collect();
    network
}

fn propose(network: &mut Network, leader: u64) {
    network.call(leader, |replica, now| replica.propose(Bytes::from_static(b"a"), now)).unwrap();
}

#[test]
fn leader_stays_and_is_confirmed_while_all_disks_are_busy() {
    let mut network = network([3_000; 3]);
    let term = network.replicas[&VoterId(1)].term();
    for _ in 0..50 {
        propose(&mut network, 1);
        let round = network.call(1, Replica::begin_round);
        let time = network.time_until(|network| network.replicas[&VoterId(1)].is_confirmed(round));
        assert!(time <= Duration::from_millis(125), "{time:?}");
        network.run(Duration::from_millis(100));
    }
    network.run(Duration::from_secs(15));
    assert_eq!((network.leader(), network.replicas[&VoterId(1)].term()), (Some(VoterId(1)), term));
    assert!(network.committed.values().all(|committed| committed.len() == 50));
}

#[test]
fn entry_is_not_committed_before_a_majority_has_saved_it() {
    for (save_times, earliest) in [([0, 2_000, 5_000], 2_000), ([2_000, 0, 0], 2_000)] {
        let mut network = network(save_times);
        propose(&mut network, 1);
        let time = network.time_until(|network| !network.committed[&VoterId(1)].is_empty());
        assert_eq!(time, Duration::from_millis(earliest + 100), "{save_times:?}");
    }
}

#[test]
fn only_voter_commits_when_it_has_saved() {
    let mut network = Network::new(1, Duration::ZERO);
    network.save_times.insert(VoterId(1), Duration::from_secs(2));
    propose(&mut network, 1);
    let time = network.time_until(|network| !network.committed[&VoterId(1)].is_empty());
    assert_eq!(time, Duration::from_secs(2));
}

#[test]
fn only_voter_commits_nothing_unsaved_when_another_gets_a_vote() {
    let mut network = Network::new(1, Duration::ZERO);
    network.replicas.insert(VoterId(2), empty(2));
    network.save_times.insert(VoterId(1), Duration::from_secs(2));
    propose(&mut network, 1);
    network.call(1, |replica, _| replica.add_learner(VoterId(2))).unwrap();
    network.call(1, |replica, _| replica.promote(VoterId(2), None)).unwrap();
    assert!(network.committed[&VoterId(1)].is_empty());
    let time = network.time_until(|network| !network.committed[&VoterId(1)].is_empty());
    assert_eq!(time, Duration::from_secs(2));
}

#[test]
fn one_election_suffices_however_slow_the_disks_are() {
    for save_times in [[1_200; 3], [0, 0, 4_000], [0, 4_000, 0], [6_000; 3]] {
        let mut network = network(save_times);
        let term = network.replicas[&VoterId(1)].term();
        network.cut_off.insert(VoterId(1));
        network.run(Duration::from_secs(40));
        let leader = &network.replicas[&network.leader().unwrap()];
        assert_eq!((leader.term(), leader.committed().term), (term + 1, term + 1), "{save_times:?}");
    }
}

#[test]
fn voter_whose_disk_hangs_applies_what_the_others_have_committed() {
    let mut network = network([0, 0, 3_600_000]);
    propose(&mut network, 1);
    network.run(Duration::from_secs(1));
    assert_eq!(network.committed[&VoterId(3)], ["a"]);
}

#[test]
fn abstaining_leader_is_replaced_and_still_votes() {
    let mut network = network([0; 3]);
    network.cut_off.insert(VoterId(3));
    network.call(1, |replica, _| replica.set_abstaining(true));
    assert_eq!(network.leader(), None);
    network.run(Duration::from_secs(5));
    assert_eq!(network.leader(), Some(VoterId(2)));
}

#[test]
fn only_voter_leads_again_when_it_stops_abstaining() {
    let mut network = Network::new(1, Duration::ZERO);
    network.call(1, |replica, _| replica.set_abstaining(true));
    network.run(Duration::from_secs(5));
    assert_eq!(network.leader(), None);
    network.call(1, |replica, _| replica.set_abstaining(false));
    network.run(Duration::from_secs(1));
    assert_eq!(network.leader(), Some(VoterId(1)));
}
