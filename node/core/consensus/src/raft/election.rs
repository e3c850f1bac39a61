//! When a voter begins an election: after it has not heard from a leader for a while, and if a majority has
//! not either.

use std::collections::BTreeSet;
use std::time::Duration;

use graticule_node_atomics::Moment;
use noraft::{ClusterConfig, NodeId, Term};

use super::voters::is_majority;

/// The state of elections on one voter. It only affects how soon there is a leader, and is not saved.
#[derive(Debug, Clone)]
pub(super) struct Election {
    /// The last known leader and its term.
    leader: Option<(Term, NodeId)>,
    /// When this voter last heard from a leader.
    last_contact: Moment,
    /// The number of the last pre-vote.
    attempt: u64,
    /// The voters that support this pre-vote; empty if there is none.
    supporters: BTreeSet<NodeId>,
    seed: u64,
}

impl Election {
    /// Creates the state after a start. `vote` is the last vote on disk, which probably went to the leader.
    /// There might be a leader, so this counts as hearing from it.
    pub(super) fn new(vote: Option<NodeId>, seed: u64, now: Moment) -> Self {
        let leader = vote.map(|vote| (Term::ZERO, vote));
        Self { leader, last_contact: now, attempt: seed, supporters: BTreeSet::new(), seed }
    }

    /// Returns the leader of `term`, if it is known.
    pub(super) fn leader(&self, term: Term) -> Option<NodeId> {
        self.leader.filter(|(led, _)| *led == term && term != Term::ZERO).map(|(_, leader)| leader)
    }

    /// Records a sign of life from the leader of `term`, which ends a pre-vote.
    pub(super) fn record_leader(&mut self, leader: NodeId, term: Term, now: Moment) {
        self.leader = Some((term, leader));
        self.last_contact = now;
        self.supporters.clear();
    }

    /// Returns whether there has been no sign of a leader for a while.
    pub(super) fn is_leader_silent(&self, now: Moment) -> bool {
        now.since(self.last_contact) >= LEADER_SILENCE
    }

    /// Returns whether there has been no sign of a leader for so long that there is probably none.
    pub(super) fn is_leader_lost(&self, now: Moment) -> bool {
        now.since(self.last_contact) >= LEADER_LOST
    }

    /// Returns how long `id` waits for a leader. The voter after the last leader is the first to act, and
    /// the others follow in order, so that they do not compete.
    pub(super) fn patience(&mut self, config: &ClusterConfig, id: NodeId) -> Duration {
        if is_majority(config, |voter| voter == id) {
            return Duration::ZERO;
        }
        let last = self.leader.map_or(0, |(_, leader)| leader.get());
        let distance = |voter: NodeId| voter.get().wrapping_sub(last).wrapping_sub(1);
        let voters = config.voters.union(&config.new_voters);
        let place = voters.filter(|voter| distance(**voter) < distance(id)).count();
        // The upper bits of a linear congruential generator are random enough to separate two voters.
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let jitter = Duration::from_micros((self.seed >> 33) % JITTER_MICROS);
        PATIENCE + PATIENCE_PER_PLACE * place as u32 + jitter
    }

    /// Begins a pre-vote that `id` supports, and returns its number.
    pub(super) fn begin_pre_vote(&mut self, id: NodeId) -> u64 {
        self.attempt = self.attempt.wrapping_add(1);
        self.supporters = BTreeSet::from([id]);
        self.attempt
    }

    /// Records the support of `voter` for a pre-vote.
    pub(super) fn support(&mut self, voter: NodeId, attempt: u64) {
        if attempt == self.attempt && !self.supporters.is_empty() {
            self.supporters.insert(voter);
        }
    }

    /// Ends the pre-vote, if there is one.
    pub(super) fn end_pre_vote(&mut self) {
        self.supporters.clear();
    }

    /// Returns whether a majority supports the pre-vote, and ends it in this case.
    pub(super) fn take_majority(&mut self, config: &ClusterConfig) -> bool {
        let has_majority = is_majority(config, |voter| self.supporters.contains(&voter));
        if has_majority {
            self.supporters.clear();
        }
        has_majority
    }
}

/// How long the first voter waits for a leader.
const PATIENCE: Duration = Duration::from_secs(1);
/// How much longer each further voter waits.
const PATIENCE_PER_PLACE: Duration = Duration::from_millis(800);
/// A random time below this is added, in microseconds.
const JITTER_MICROS: u64 = 50_000;
/// A voter that has heard from a leader within this time supports no other one.
pub(super) const LEADER_SILENCE: Duration = Duration::from_millis(800);
/// Longer than an election usually takes.
const LEADER_LOST: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    fn config(voters: &[u64]) -> ClusterConfig {
        let voters = voters.iter().copied().map(NodeId::new).collect();
        ClusterConfig { voters, ..ClusterConfig::default() }
    }

    #[test]
    fn voters_act_in_order_after_the_last_leader() {
        let mut election = Election::new(Some(NodeId::new(2)), 7, Moment::default());
        let mut patience = |id| election.patience(&config(&[1, 2, 3]), NodeId::new(id));
        let times = [3, 1, 2].map(&mut patience);
        assert!(times[0] >= PATIENCE && times.is_sorted(), "{times:?}");
        assert_eq!(election.patience(&config(&[1]), NodeId::new(1)), Duration::ZERO, "it has no competitor");
    }

    #[test]
    fn only_support_for_the_current_pre_vote_counts() {
        let mut election = Election::new(None, 7, Moment::default());
        let config = config(&[1, 2, 3]);
        let attempt = election.begin_pre_vote(NodeId::new(1));
        election.support(NodeId::new(2), attempt - 1);
        assert!(!election.take_majority(&config));
        election.support(NodeId::new(2), attempt);
        assert!(election.take_majority(&config));
        election.support(NodeId::new(3), attempt);
        assert!(!election.take_majority(&config), "it has ended");
    }
}
