//! Tests of the decisions about replication, with three voters that exchange messages without delay.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use super::*;
use crate::history::testing::{Author, BOTH, GERMANY, append, founded, immediate, node, voter};
use crate::history::{Catalogue, Entry, Notice, PeerHistories, Progress, Response, SubmitError, VoterChange};
use crate::raft::{Ballot, Position, Replica, SavedLog, SnapshotMeta, VoterId};

const NAMES: [&str; 3] = ["a", "b", "c"];
const STEP: Duration = Duration::from_millis(10);

/// Each voter's number is its index.
struct Cluster {
    voters: Vec<Consensus<()>>,
    now: Moment,
    /// The voters whose messages are lost.
    isolated: Vec<usize>,
    failing_disk: Option<usize>,
    step_down_reasons: Vec<&'static str>,
}

fn catalogue() -> Catalogue {
    let mut catalogue = founded(&Author::new(1));
    append(&mut catalogue, (0..).zip(NAMES).map(|(id, name)| voter(id, name, true)));
    catalogue
}

fn newer_catalogue() -> Catalogue {
    let mut catalogue = catalogue();
    append(&mut catalogue, [immediate(Author::new(1).revise("acme", 2, [GERMANY, BOTH]))]);
    catalogue
}

/// Returns a node whose log ends where [`catalogue`] does. It is a voter if `id` is below 3.
fn consensus(id: u64, name: &str) -> Consensus<()> {
    let catalogue = catalogue();
    let position = Position { term: 1, index: catalogue.index() };
    let snapshot = SnapshotMeta { position, voters: (0..3).map(VoterId).collect() };
    let log = SavedLog { ballot: Ballot { term: 1, vote: None }, snapshot, entries: Vec::new() };
    let replica = Replica::new(VoterId(id), &log, id, at(0)).unwrap();
    Consensus::new(node(name), replica, Arc::new(catalogue))
}

fn started(catalogue: &Catalogue, consensus: &Consensus<()>) -> CatchUp {
    let mut catch_up = CatchUp::new(catalogue, consensus.node(), false, at(0));
    catch_up.update_startup(consensus, at(0));
    catch_up.update_startup(consensus, at(2_000));
    assert!(catch_up.has_started());
    catch_up
}

fn at(ms: u64) -> Moment {
    Moment::from_millis(ms)
}

impl Cluster {
    fn new() -> Self {
        let voters = (0..).zip(NAMES).map(|(id, name)| consensus(id, name)).collect();
        Self { voters, now: at(0), isolated: Vec::new(), failing_disk: None, step_down_reasons: Vec::new() }
    }

    /// Returns a cluster, and the index of its leader.
    fn elected() -> (Self, usize) {
        let mut cluster = Self::new();
        cluster.run(10_000);
        let leader = cluster.leader().unwrap();
        (cluster, leader)
    }

    fn leader(&self) -> Option<usize> {
        self.voters.iter().position(Consensus::is_leader)
    }

    fn run(&mut self, ms: u64) {
        self.run_as(ms, |index| node(NAMES[index]));
    }

    /// Lets time pass. `sender` returns the node from which the messages of a voter arrive.
    fn run_as(&mut self, ms: u64, sender: impl Fn(usize) -> NodeName) {
        let end = self.now + Duration::from_millis(ms);
        while self.now < end {
            self.now = self.now + STEP;
            for index in 0..self.voters.len() {
                for (from, to, message) in self.step(index) {
                    if !self.isolated.contains(&index) && !self.isolated.contains(&(to as usize)) {
                        self.voters[to as usize].handle_vote(&sender(index), from, to, message, self.now);
                    }
                }
            }
        }
    }

    fn step(&mut self, index: usize) -> Vec<(u64, u64, Bytes)> {
        let mut votes = Vec::new();
        let consensus = &mut self.voters[index];
        consensus.handle_timeout(self.now, &mut |output| match output {
            Output::Send { notice: Notice::Vote { from, to, message }, .. } => {
                votes.push((*from, *to, message.clone()));
            }
            Output::Log { event: LeadershipEvent::SteppedDown { reason }, .. } => {
                self.step_down_reasons.push(reason);
            }
            _ => {}
        });
        if self.failing_disk == Some(index) {
            consensus.finish_save(false, self.now);
        } else if consensus.replica().has_unsaved() {
            consensus.begin_save(self.now);
            consensus.finish_save(true, self.now);
        }
        votes
    }
}

#[test]
fn all_voters_name_the_elected_leader() {
    let (cluster, leader) = Cluster::elected();
    for consensus in &cluster.voters {
        assert_eq!(consensus.leader(cluster.now), Some(node(NAMES[leader])));
    }
}

#[test]
fn votes_count_only_from_the_node_of_the_voter() {
    let mut cluster = Cluster::new();
    cluster.run_as(10_000, |_| node("other"));
    cluster.run_as(10_000, |index| node(NAMES[(index + 1) % 3]));
    assert_eq!(cluster.leader(), None);
}

#[test]
fn leader_counts_as_gone_without_messages() {
    let (mut cluster, leader) = Cluster::elected();
    cluster.isolated = vec![0, 1, 2];
    cluster.run(500);
    assert!(
        cluster.voters.iter().all(|consensus| consensus.leader(cluster.now) == Some(node(NAMES[leader])))
    );
    cluster.run(10_000);
    assert!(cluster.voters.iter().all(|consensus| consensus.leader(cluster.now).is_none()));
}

#[test]
fn leader_announces_voters_that_are_silent_for_five_seconds() {
    let (mut cluster, leader) = Cluster::elected();
    let follower = (leader + 1) % 3;
    let silent = |cluster: &Cluster| cluster.voters[leader].progress(cluster.now).silent_voters.unwrap();
    cluster.isolated = vec![follower];
    cluster.run(4_000);
    assert!(silent(&cluster).is_empty());
    cluster.run(1_100);
    assert_eq!(silent(&cluster), [NAMES[follower]]);
}

#[test]
fn leader_steps_down_for_a_conflict_a_short_log_or_a_failing_disk() {
    let reason = |fault: fn(&mut Cluster, usize)| {
        let (mut cluster, leader) = Cluster::elected();
        fault(&mut cluster, leader);
        cluster.run(100);
        assert_ne!(cluster.leader(), Some(leader));
        cluster.step_down_reasons
    };
    assert_eq!(
        reason(|cluster, leader| cluster.voters[leader].set_gives_way(true)),
        ["its history conflicts with that of another node"]
    );
    assert_eq!(reason(|cluster, leader| cluster.failing_disk = Some(leader)), ["it cannot save the history"]);
    let copy_later_entries = |cluster: &mut Cluster, leader: usize| {
        let mut catalogue = catalogue();
        catalogue.skip_to(100);
        cluster.voters[leader].set_catalogue(Arc::new(catalogue), None, cluster.now, &mut |_| {});
    };
    assert_eq!(reason(copy_later_entries), ["other nodes have entries that its log lacks"]);
}

#[test]
fn disk_counts_as_failing_while_a_save_takes_ten_seconds() {
    let mut consensus = consensus(0, "a");
    consensus.begin_save(at(0));
    assert!(!consensus.is_disk_failing(at(9_999)));
    assert!(consensus.is_disk_failing(at(10_000)));
    consensus.finish_save(true, at(11_000));
    assert!(!consensus.is_disk_failing(at(11_000)));
}

#[test]
fn ordinary_node_copies_newer_records_at_once_and_once_from_each_source() {
    let consensus = consensus(9, "edge");
    let own = catalogue();
    let newer = Progress::of(&newer_catalogue());
    let mut catch_up = started(&own, &consensus);
    assert!(catch_up.handle_progress(&node("a"), Progress::of(&own), &consensus, at(3_000)).is_none());
    let transfer = catch_up.handle_progress(&node("a"), newer.clone(), &consensus, at(3_000)).unwrap();
    assert_eq!(transfer.since, own.index());
    assert!(catch_up.handle_progress(&node("a"), newer.clone(), &consensus, at(3_000)).is_none());
    catch_up.end_transfer(&transfer);
    assert!(catch_up.handle_progress(&node("a"), newer, &consensus, at(3_000)).is_some());
}

#[test]
fn voter_waits_two_seconds_for_the_leader_unless_it_is_told_to_copy() {
    let consensus = consensus(1, "b");
    let newer = Progress::of(&newer_catalogue());
    let mut catch_up = started(&catalogue(), &consensus);
    let copies = [3_000, 4_999, 5_000]
        .map(|ms| catch_up.handle_progress(&node("a"), newer.clone(), &consensus, at(ms)).is_some());
    assert_eq!(copies, [false, false, true]);

    let needed = Progress { is_needed: true, ..newer };
    assert!(
        started(&catalogue(), &consensus)
            .handle_progress(&node("a"), needed, &consensus, at(3_000))
            .is_some()
    );
}

#[test]
fn all_records_of_another_history_are_compared() {
    let consensus = consensus(1, "b");
    let own = catalogue();
    let other = Progress { history: 8, ..Progress::of(&own) };
    let mut catch_up = started(&own, &consensus);
    let transfer = catch_up.handle_progress(&node("a"), other, &consensus, at(3_000)).unwrap();
    assert_eq!(transfer.since, 0);
    catch_up.end_transfer(&transfer);
    assert!(!catch_up.handle_result(&transfer, None, &own, at(3_000)));
    assert!(catch_up.compare_instead(&transfer).is_none());
}

#[test]
fn request_is_answered_when_its_entry_is_applied_and_not_before() {
    let (mut cluster, leader) = Cluster::elected();
    let position = cluster.voters[leader].propose(&Entry::Holders(Vec::new()), cluster.now).unwrap();
    let mut pending = PendingRequests::default();
    let mut responses = Vec::new();
    pending.add(Awaited::Entry(position), cluster.now, (), |(), response| responses.push(response));
    cluster.run(20_000);
    let consensus = &cluster.voters[leader];
    pending.settle(consensus, cluster.now, |(), response| responses.push(response));
    assert!(responses.is_empty());
    pending.applied(position.index, &Ok(()), consensus.replica(), |(), response| responses.push(response));
    assert_eq!(responses, [Response::Submitted(position.index)]);
}

#[test]
fn late_request_blames_the_majority_only_if_that_is_silent() {
    let lacks_majority = |are_others_isolated: bool| {
        let (mut cluster, leader) = Cluster::elected();
        let never_saved = Position { index: u64::MAX, ..cluster.voters[leader].replica().last() };
        let mut pending = PendingRequests::default();
        pending.add(Awaited::Entry(never_saved), cluster.now, (), |(), _| ());
        cluster.isolated.extend(are_others_isolated.then_some(leader));
        cluster.run(15_000);
        let mut responses = Vec::new();
        pending.settle(&cluster.voters[leader], cluster.now, |(), response| responses.push(response));
        let [Response::Refused(error)] = &responses[..] else { panic!("{responses:?}") };
        matches!(error, SubmitError::NoMajority(_))
    };
    assert_eq!([false, true].map(lacks_majority), [false, true]);
}

#[test]
fn voter_is_removed_only_if_a_majority_of_the_others_responds() {
    let remove = |is_other_isolated: bool| {
        let (mut cluster, leader) = Cluster::elected();
        let mut pending = PendingVoterChange::default();
        let change = pending.removal(&node(NAMES[(leader + 1) % 3]), &catalogue()).unwrap();
        cluster.isolated.extend(is_other_isolated.then_some((leader + 2) % 3));
        pending.begin_roll_call(change, (), &mut cluster.voters[leader], cluster.now);
        cluster.run(2_000);
        let mut refusal = None;
        let removal =
            pending.poll(&cluster.voters[leader], &[], cluster.now, |(), response| refusal = Some(response));
        (removal.is_some(), matches!(refusal, Some(Response::Refused(_))))
    };
    assert_eq!(remove(false), (true, false));
    assert_eq!(remove(true), (false, true));
}

#[test]
fn node_with_a_lost_copied_or_failing_disk_does_not_become_a_voter() {
    let failing_disks = ["e".to_owned()];
    let add = |name, id| {
        VoterChange::addition(&node(name), id, &catalogue(), &PeerHistories::default(), &failing_disks)
    };
    assert!(add("d", 9).is_ok());
    assert_eq!(add("a", 9), Err(VoterRefusal::LostDisk(node("a"))));
    assert_eq!(add("d", 0), Err(VoterRefusal::CopiedDisk { node: node("d"), original: node("a") }));
    assert_eq!(add("e", 9), Err(VoterRefusal::CannotFollow(node("e"))));
}

#[test]
fn restored_leader_copies_a_change_that_has_the_index_of_its_election() {
    let (cluster, leader) = Cluster::elected();
    let consensus = &cluster.voters[leader];
    let progress = Progress::of(&newer_catalogue());
    assert!(consensus.replica().committed().index >= progress.index);
    let mut catch_up = started(&catalogue(), consensus);
    let transfer = catch_up.handle_progress(&node("d"), progress, consensus, cluster.now);
    assert_eq!(transfer.map(|transfer| transfer.since), Some(catalogue().index()));
}

#[test]
fn leader_does_not_copy_a_change_that_it_is_about_to_apply() {
    let (mut cluster, leader) = Cluster::elected();
    let entry = immediate(Author::new(1).revise("acme", 2, [GERMANY, BOTH]));
    let position = cluster.voters[leader].propose(&entry, cluster.now).unwrap();
    cluster.run(500);
    let mut applied = catalogue();
    applied.apply(position.index, &entry).unwrap();
    let consensus = &cluster.voters[leader];
    let mut catch_up = started(&catalogue(), consensus);
    assert!(catch_up.handle_progress(&node("d"), Progress::of(&applied), consensus, cluster.now).is_none());
}
