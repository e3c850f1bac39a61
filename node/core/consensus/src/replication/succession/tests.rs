//! Tests of replacements among six nodes, with partitions and lost messages. Every step checks that no term has two
//! leaders, that no committed entry changes, and that chosen voters do not become fewer.
//!
//! `GRATICULE_HISTORY_RUNS=1000` makes the test with random faults longer.

use std::sync::Arc;

use bytes::Bytes;

use super::*;
use crate::history::Notice;
use crate::history::testing::{Author, append, founded, node};
use crate::raft::testing::Random;
use crate::raft::{Ballot, Position, Replica, SavedLog, SnapshotMeta};
use crate::replication::Output;

const NAMES: [&str; 6] = ["ap-1", "eu-1", "us-1", "ap-2", "eu-2", "us-2"];
const STEP_MS: u64 = 50;

struct Host {
    consensus: Consensus<()>,
    succession: Succession,
    peers: PeerHistories,
    /// Hosts on the same side reach each other.
    side: usize,
}

struct Fleet {
    hosts: Vec<Host>,
    now: Moment,
    random: Random,
    loss_per_mille: usize,
    voters_min: usize,
    leaders: BTreeMap<u64, usize>,
    committed: BTreeMap<u64, Bytes>,
    replacements: usize,
    has_earlier_release: bool,
    dial_only: &'static [&'static str],
}

impl Fleet {
    /// The first nodes vote, and all but `bystander` take part. By default, an operator has chosen them.
    fn new(seed: u64, voters: u64, count: Option<VoterCount>, bystander: &str) -> Self {
        let wanted = Some(count.unwrap_or(VoterCount::Fixed(voters as u8)).stored());
        let now = Moment::default();
        let mut catalogue = founded(&Author::new(1));
        let entry = |(id, name)| Entry::Voter(VoterChange { id, node: node(name), is_voter: true, wanted });
        append(&mut catalogue, (0..voters).zip(NAMES).map(entry));
        let position = Position { term: 1, index: catalogue.index() };
        let snapshot = SnapshotMeta { position, voters: (0..voters).map(VoterId).collect() };
        let log = SavedLog { ballot: Ballot { term: 1, vote: None }, snapshot, entries: Vec::new() };
        let hosts = (0..).zip(NAMES).map(|(id, name)| {
            let replica = Replica::new(VoterId(id), &log, seed + id, now).unwrap();
            let mut consensus = Consensus::new(node(name), replica, Arc::new(catalogue.clone()));
            let mut succession = Succession::default();
            if name != bystander {
                succession.take_part(&mut consensus, false, now);
            }
            Host { consensus, succession, peers: PeerHistories::default(), side: 0 }
        });
        let mut fleet = Self {
            hosts: hosts.collect(),
            now,
            random: Random(seed),
            loss_per_mille: 0,
            voters_min: voters as usize,
            leaders: BTreeMap::new(),
            committed: BTreeMap::new(),
            replacements: 0,
            has_earlier_release: false,
            dial_only: &[],
        };
        fleet.run(3_000);
        fleet
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now = self.now + Duration::from_millis(STEP_MS);
            for at in 0..NAMES.len() {
                self.decide(at);
                self.send(at);
                self.apply(at);
            }
        }
    }

    fn membership(&self, at: usize) -> Membership {
        let members = self.hosts.iter().zip(NAMES).map(|(host, name)| {
            let reach = if host.side == self.hosts[at].side { Reach::Connected } else { Reach::Unreachable };
            let has_drained = host.succession.is_leaving();
            let is_dial_only = self.dial_only.contains(&name);
            (
                node(name),
                MemberStatus { region: name[..2].parse().unwrap(), reach, has_drained, is_dial_only },
            )
        });
        Membership {
            members: members.collect(),
            regions: ["ap", "eu", "us"].map(|name| name.parse().unwrap()).into(),
            has_earlier_release: self.has_earlier_release,
        }
    }

    fn decide(&mut self, at: usize) {
        if !self.hosts[at].consensus.is_leader() {
            return self.hosts[at].succession.follow();
        }
        let membership = self.membership(at);
        let Host { consensus, succession, peers, .. } = &mut self.hosts[at];
        assert_eq!(*self.leaders.entry(consensus.replica.term()).or_insert(at), at, "two leaders");
        assert!(consensus.replica.voters().voters().count() >= self.voters_min);
        self.replacements +=
            usize::from(succession.lead(consensus, &membership, peers, self.now).unwrap().is_some());
        if self.random.with(30) {
            let unique = node(&format!("n{}", self.random.draw()));
            consensus.propose(&Entry::Holders(vec![unique]), self.now).unwrap();
        }
    }

    fn send(&mut self, at: usize) {
        let Host { consensus, side, .. } = &mut self.hosts[at];
        let side = *side;
        consensus.begin_save(self.now);
        consensus.finish_save(true, self.now);
        let mut notices = Vec::new();
        consensus.handle_timeout(self.now, &mut |output| match output {
            Output::Send { notice, .. } | Output::Broadcast(notice) => notices.push(notice.clone()),
            _ => {}
        });
        let sender = consensus.node().clone();
        let catalogue = Arc::clone(consensus.catalogue());
        for Host { consensus, peers, .. } in self.hosts.iter_mut().filter(|host| host.side == side) {
            for notice in notices.iter().filter(|_| !self.random.with(self.loss_per_mille)) {
                match notice.clone() {
                    Notice::Vote { from, to, message } => {
                        consensus.handle_vote(&sender, from, to, message, self.now);
                    }
                    Notice::Progress(progress) => {
                        if progress.index > consensus.catalogue().index() && !consensus.is_leader() {
                            consensus.set_catalogue(Arc::clone(&catalogue), None, self.now, &mut |_| {});
                        }
                        peers.record(&sender, progress, consensus.catalogue(), self.now);
                    }
                }
            }
        }
    }

    fn apply(&mut self, at: usize) {
        let consensus = &mut self.hosts[at].consensus;
        let committed = consensus.committed().to_vec();
        for (index, entry) in &committed {
            assert_eq!(&*self.committed.entry(*index).or_insert_with(|| entry.clone()), entry);
            if *index > consensus.catalogue().index() {
                let mut catalogue = Catalogue::clone(consensus.catalogue());
                catalogue.apply(*index, &Entry::decode(entry).unwrap()).unwrap();
                consensus.set_catalogue(Arc::new(catalogue), None, self.now, &mut |_| {});
                // The announcement above went nowhere, so this requests another.
                if let Some(own) = consensus.progress(self.now).candidacy {
                    consensus.set_leaving(own.is_leaving, self.now);
                }
            }
        }
        consensus.finish_applying(committed.len());
    }

    fn set_leaving(&mut self, at: usize, is_leaving: bool) {
        let Host { consensus, succession, .. } = &mut self.hosts[at];
        succession.take_part(consensus, is_leaving, self.now);
    }

    /// Shuts nodes down together. Each goes as soon as it may, which must be within 6 s.
    fn stop(&mut self, nodes: &[usize]) {
        for at in nodes {
            self.set_leaving(*at, true);
        }
        for _ in 0..6_000 / STEP_MS {
            for &at in nodes {
                let Host { consensus, succession, peers, .. } = &self.hosts[at];
                if succession.may_leave(consensus, &self.membership(at), peers, self.now) {
                    self.hosts[at].side = at + 1;
                }
            }
            if nodes.iter().all(|at| self.hosts[*at].side > 0) {
                return;
            }
            self.run(STEP_MS);
        }
        panic!("{nodes:?} cannot leave");
    }

    fn leader(&self) -> usize {
        *self.leaders.last_key_value().unwrap().1
    }

    /// Returns the voters of a leader that has a majority, all committed entries, and the right catalogue.
    fn voters(&self) -> Vec<&'static str> {
        let consensus = &self.hosts[self.leader()].consensus;
        let replica = consensus.replica();
        assert!(replica.active_leader(self.now) == Some(replica.id()) && !replica.is_changing());
        let log: BTreeMap<_, _> = replica.commands_after(0).into_iter().collect();
        assert!(self.committed.iter().all(|(index, entry)| log.get(index) == Some(entry)));
        let listed = consensus.catalogue().voters().filter(|voter| voter.is_voter);
        assert!(listed.map(|voter| VoterId(voter.id)).eq(replica.voters().voters()));
        replica.voters().voters().map(|id| NAMES[id.0 as usize]).collect()
    }

    fn regions_of_voters(&self) -> Vec<&'static str> {
        let mut regions: Vec<_> = self.voters().into_iter().map(|name| &name[..2]).collect();
        regions.sort_unstable();
        regions
    }

    /// Partitions the fleet and drains nodes at random, and then mends everything.
    fn shake(&mut self) {
        self.loss_per_mille = [0, 50, 200][self.random.below(3)];
        for _ in 0..30 {
            for at in 0..NAMES.len() {
                self.hosts[at].side = usize::from(self.random.with(200));
                let is_leaving = self.random.with(250);
                self.set_leaving(at, is_leaving);
            }
            // The short times end in the middle of a replacement.
            let ms_max = [600, 3_000, 25_000][self.random.below(3)];
            let ms = self.random.below(ms_max);
            self.run(ms as u64);
        }
        self.loss_per_mille = 0;
        for at in 0..NAMES.len() {
            self.hosts[at].side = 0;
            self.set_leaving(at, false);
        }
    }
}

#[test]
fn voters_that_stop_in_turn_or_together_are_all_replaced() {
    for (voters, at_once) in [(1, 1), (2, 1), (3, 1), (3, 2), (3, 3)] {
        let mut fleet = Fleet::new(1, voters as u64, None, "");
        for nodes in [0, 1, 2][..voters].chunks(at_once) {
            fleet.stop(nodes);
        }
        fleet.run(25_000);
        assert_eq!(fleet.voters(), NAMES[3..3 + voters], "{at_once} at once");
    }
}

#[test]
fn voter_or_spare_that_takes_no_part_keeps_the_votes_in_place() {
    for (bystander, replacements) in [("", 1), ("ap-1", 0), ("eu-1", 0), ("us-2", 0)] {
        let mut fleet = Fleet::new(1, 3, None, bystander);
        fleet.hosts[2].side = 1;
        fleet.run(25_000);
        assert_eq!((fleet.voters().len(), fleet.replacements), (3, replacements), "{bystander}");
    }
}

#[test]
fn restored_history_gets_its_number_of_voters_back() {
    for wanted in [1, 3, 5] {
        let mut fleet = Fleet::new(1, 1, Some(VoterCount::Fixed(wanted)), "");
        fleet.run(15_000);
        assert_eq!(fleet.voters(), NAMES[..usize::from(wanted)]);
    }
}

#[test]
fn leader_selects_voters_once_all_nodes_are_upgraded() {
    let mut fleet = Fleet::new(1, 1, Some(VoterCount::Automatic), "");
    fleet.has_earlier_release = true;
    fleet.run(40_000);
    assert_eq!(fleet.voters(), ["ap-1"]);
    fleet.has_earlier_release = false;
    fleet.run(15_000);
    assert_eq!(fleet.regions_of_voters(), ["ap", "eu", "us"]);
}

#[test]
fn node_that_flaps_gets_no_vote() {
    let mut fleet = Fleet::new(1, 1, Some(VoterCount::Automatic), "");
    for host in &mut fleet.hosts[2..] {
        host.side = 1;
    }
    for side in [1, 0].repeat(10) {
        fleet.hosts[2].side = side;
        fleet.run(8_000);
    }
    assert_eq!((fleet.voters(), fleet.replacements), (vec!["ap-1"], 0));
}

#[test]
fn last_node_keeps_the_majority_when_all_others_stop() {
    let mut fleet = Fleet::new(1, 3, Some(VoterCount::Automatic), "");
    fleet.voters_min = 1;
    fleet.stop(&[3, 4, 5]);
    fleet.stop(&[0, 1]);
    fleet.run(5_000);
    assert_eq!(fleet.voters(), ["us-1"]);
}

#[test]
fn leader_lists_a_replacement_whose_entries_were_lost() {
    let mut fleet = Fleet::new(1, 3, None, "");
    let leader = fleet.leader();
    let consensus = &mut fleet.hosts[leader].consensus;
    consensus.replica.add_voter(VoterId(5)).unwrap();
    record(consensus, &(VoterId(5), node("us-2")), false, fleet.now).unwrap();
    consensus.replica.promote(VoterId(5), Some(VoterId(2))).unwrap();
    fleet.run(10_000);
    assert_eq!(fleet.voters(), ["ap-1", "eu-1", "us-2"]);
}

#[test]
fn replacements_are_safe_under_random_partitions() {
    let runs = runs();
    let mut replacements = 0;
    for seed in 0..runs {
        println!("seed {seed}");
        let mut fleet = Fleet::new(seed, [3, 1, 3, 5][seed as usize % 4], None, "");
        fleet.shake();
        fleet.run(20_000);
        assert_eq!(fleet.voters().len(), fleet.voters_min);
        replacements += fleet.replacements as u64;
    }
    assert!(replacements >= runs, "{replacements}");
}

#[test]
fn selection_is_safe_under_random_partitions_and_ends_with_a_voter_in_each_region() {
    for seed in 0..runs() {
        println!("seed {seed}");
        let mut fleet = Fleet::new(seed, [1, 3][seed as usize % 2], Some(VoterCount::Automatic), "");
        fleet.voters_min = 1;
        fleet.shake();
        fleet.run(60_000);
        assert_eq!(fleet.regions_of_voters(), ["ap", "eu", "us"]);
    }
}

fn runs() -> u64 {
    std::env::var("GRATICULE_HISTORY_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(12)
}

#[test]
fn dial_only_nodes_get_no_vote() {
    let mut fleet = Fleet::new(1, 1, Some(VoterCount::Automatic), "");
    fleet.dial_only = &["eu-1", "eu-2", "us-1"];
    fleet.run(90_000);
    assert_eq!(fleet.voters(), ["ap-1", "ap-2", "us-2"]);
}
