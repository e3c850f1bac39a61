//! When there is a leader, and who it is.

use super::*;

#[test]
fn single_voter_leads_at_once_and_after_restart() {
    let mut network = Network::new(1, Duration::ZERO);
    assert_eq!(network.leader(), Some(VoterId(1)));
    network.call(1, |replica, now| replica.propose(Bytes::from_static(b"a"), now)).unwrap();
    assert_eq!(network.committed[&VoterId(1)], ["a"]);
    network.restart(1);
    assert_eq!(network.leader(), None);
    assert_eq!(network.time_until(|network| network.leader().is_some()), Duration::ZERO);
    assert_eq!(network.committed[&VoterId(1)], ["a"], "it is returned again after a restart");
}

#[test]
fn next_voter_leads_soon_after_the_leader_has_crashed() {
    // The longest times of the prototype.
    for (round_trip, limit) in [(20, 1_080), (100, 1_270), (250, 1_680)] {
        for voters in [3, 5] {
            let mut network = Network::new(voters, Duration::from_millis(round_trip));
            for step in 0..10 {
                network.run(Duration::from_millis(5_000 + step * 27));
                let crashed = network.leader().unwrap();
                network.cut_off = BTreeSet::from([crashed]);
                let time = network.time_until(|network| network.leader().is_some());
                let allowed = Duration::from_millis(limit);
                assert!(time <= allowed, "{voters} voters, round trip {round_trip} ms: {time:?}");
                assert_eq!(network.leader(), Some(VoterId(crashed.0 % voters + 1)));
                network.cut_off.clear();
            }
        }
    }
}

#[test]
fn voter_that_was_cut_off_does_not_disrupt_the_others() {
    let mut network = Network::new(3, Duration::from_millis(100));
    let term = network.replicas[&VoterId(1)].term();
    network.cut_off = BTreeSet::from([VoterId(2)]);
    network.run(Duration::from_mins(1));
    network.cut_off.clear();
    network.run(Duration::from_secs(10));
    for replica in network.replicas.values() {
        assert_eq!((replica.leader(), replica.term()), (Some(VoterId(1)), term));
    }
}

#[test]
fn removed_voter_does_not_disrupt_the_others() {
    let mut network = Network::new(4, Duration::from_millis(100));
    let term = network.replicas[&VoterId(1)].term();
    network.call(1, |replica, _| replica.remove_voter(VoterId(3))).unwrap();
    network.run(Duration::from_mins(1));
    assert_eq!((network.leader(), network.replicas[&VoterId(1)].term()), (Some(VoterId(1)), term));
    assert_eq!(network.replicas[&VoterId(2)].voters().voters().count(), 3);
}

#[test]
fn replaced_leader_cannot_confirm_a_round() {
    let mut network = Network::new(3, Duration::from_millis(100));
    network.cut_off = BTreeSet::from([VoterId(1)]);
    let old = network.call(1, Replica::begin_round);
    network.run(Duration::from_secs(5));
    assert!(network.replicas[&VoterId(1)].role().is_leader(), "it does not know better");
    assert!(!network.replicas[&VoterId(1)].is_confirmed(old));
    let leader = network.leader().unwrap();
    let new = network.call(leader.0, Replica::begin_round);
    let is_confirmed = |network: &Network| network.replicas[&leader].is_confirmed(new);
    assert!(!is_confirmed(&network));
    assert!(network.time_until(is_confirmed) <= Duration::from_millis(125));
    network.cut_off.clear();
    network.run(Duration::from_secs(5));
    assert!(!network.replicas[&VoterId(1)].is_confirmed(old));
}

#[test]
fn rounds_within_25_milliseconds_are_shared() {
    let mut network = Network::new(3, Duration::from_millis(10));
    network.run(Duration::from_millis(100));
    let first = network.call(1, Replica::begin_round);
    let [second, third] = [5, 15].map(|wait| {
        network.run(Duration::from_millis(wait));
        network.call(1, Replica::begin_round)
    });
    assert_eq!(second, third);
    assert_ne!(first, second, "a round must begin after the call");
    let time = network.time_until(|network| network.replicas[&VoterId(1)].is_confirmed(third));
    assert_eq!(time, Duration::from_millis(15));
}

#[test]
fn first_election_succeeds_at_round_trips_of_700_milliseconds() {
    for voters in [3, 5] {
        let mut network = Network::new(voters, Duration::from_millis(700));
        for step in 0..10 {
            network.run(Duration::from_millis(10_000 + step * 27));
            let crashed = network.leader().unwrap();
            let term = network.replicas[&crashed].term();
            network.cut_off = BTreeSet::from([crashed]);
            network.run(Duration::from_secs(5));
            assert_eq!(network.replicas[&network.leader().unwrap()].term(), term + 1, "{voters} voters");
            network.cut_off.clear();
        }
    }
}

#[test]
fn leader_with_many_rounds_in_flight_is_active_until_it_is_cut_off() {
    let mut network = Network::new(3, Duration::from_millis(700));
    let is_active = |network: &mut Network| {
        network.run(Duration::from_millis(25));
        network.call(1, |replica, now| {
            replica.begin_round(now);
            replica.active_leader(now).is_some()
        })
    };
    assert!((0..200).all(|_| is_active(&mut network)));
    network.cut_off = BTreeSet::from([VoterId(1)]);
    assert!((0..100).any(|_| !is_active(&mut network)));
}
