//! Adds, removes and replaces voters, one at a time.

use noraft::{ClusterConfig, LogIndex, NodeId};

use super::voters::is_voter;
use super::{Position, Replica, ReplicaError, VOTERS_MAX, VoterId, VoterSet};

impl Replica {
    /// Returns the voters according to the last entry about them, which may not be committed yet.
    pub fn voters(&self) -> VoterSet {
        VoterSet(self.node.config().clone())
    }

    /// Begins to add a voter. Until it has received the whole log it is a learner without a vote, so an
    /// unreachable voter cannot block the others, and [`remove_voter`](Self::remove_voter) cancels the
    /// addition.
    pub fn add_voter(&mut self, id: VoterId) -> Result<(), ReplicaError> {
        let config = self.config_to_change()?;
        if config.voters.len() >= VOTERS_MAX && !is_voter(&config, id.into()) {
            return Err(ReplicaError::TooManyVoters);
        }
        self.add_learner(id)
    }

    /// Like [`add_voter`](Self::add_voter), for one that may replace another, and so needs no free place.
    pub(crate) fn add_learner(&mut self, id: VoterId) -> Result<(), ReplicaError> {
        let mut config = self.config_to_change()?;
        if is_voter(&config, id.into()) {
            return Err(ReplicaError::AlreadyVoter);
        }
        if self.is_changing() {
            return Err(ReplicaError::ChangeInProgress);
        }
        config.non_voters.insert(id.into());
        self.propose_config(config)
    }

    /// Begins to remove a voter or learner. A leader that removes itself stops leading when the change is
    /// committed. A removed voter receives nothing more, so it may not learn of its removal from the log.
    pub fn remove_voter(&mut self, id: VoterId) -> Result<(), ReplicaError> {
        let mut config = self.config_to_change()?;
        if config.non_voters.remove(&id.into()) {
            return self.propose_config(config);
        }
        if !is_voter(&config, id.into()) {
            return Err(ReplicaError::NotVoter);
        }
        if self.is_changing() {
            return Err(ReplicaError::ChangeInProgress);
        }
        if config.voters.len() == 1 {
            return Err(ReplicaError::LastVoter);
        }
        self.propose_config(config.to_joint_consensus(&[], &[id.into()]))
    }

    /// Lets a learner vote if it has received everything that is committed.
    pub(super) fn promote_learner(&mut self) {
        let committed = self.node.commit_index().get();
        let is_due = |id: &VoterId| self.held_learner != Some(*id) && self.has_saved(*id, committed);
        if let Some(learner) = self.learner().filter(is_due) {
            // This fails while another change is in progress, and is repeated with the next reply.
            let _ = self.promote(learner, None);
        }
    }

    /// Returns the learner. There is at most one.
    pub(crate) fn learner(&self) -> Option<VoterId> {
        self.node.config().non_voters.first().copied().map(VoterId::from)
    }

    /// Makes a learner wait for [`promote`](Self::promote), even if it has caught up.
    pub(crate) fn hold_learner(&mut self, learner: Option<VoterId>) {
        self.held_learner = learner;
    }

    /// Gives a learner a vote, and takes that of `replaced` in the same change.
    pub(crate) fn promote(
        &mut self,
        learner: VoterId,
        replaced: Option<VoterId>,
    ) -> Result<(), ReplicaError> {
        let replaced = replaced.map(NodeId::from);
        let config = self.config_to_change()?.to_joint_consensus(&[learner.into()], replaced.as_slice());
        if config.new_voters.len() > VOTERS_MAX {
            return Err(ReplicaError::TooManyVoters);
        }
        self.propose_config(config)
    }

    /// Returns whether a follower has confirmed the entry at `index` to this leader.
    pub(crate) fn has_saved(&self, follower: VoterId, index: u64) -> bool {
        self.node.follower_match_index(follower.into()) >= Some(LogIndex::new(index))
    }

    /// Returns the last position that a candidate must have to get the vote of this voter.
    ///
    /// This is the end of the log, unless the log ends with the removal of this voter. A leader that removes
    /// itself may stop before the others have the whole log. They still need its vote, but have older logs.
    /// It is enough to protect the beginning of the removal and the entry with which that was committed:
    /// everything after it is committed only if a majority of the remaining voters has it, and no candidate
    /// can win without one of them.
    pub(super) fn last_to_protect(&self) -> Position {
        let id = self.node.id();
        let log = self.node.log();
        let committed = self.committed_in_memory().index;
        let known = |index| log.get_position_and_config(LogIndex::new(index));
        let has_vote = |index: &u64| known(*index).is_some_and(|(_, config)| is_voter(config, id));
        let removed = (committed..=self.last().index).rfind(has_vote).map_or(0, |index| index + 1);
        let change_start = known(removed).and_then(|(removal, _)| {
            let is_leaving =
                |config: &ClusterConfig| config.is_joint_consensus() && !config.new_voters.contains(&id);
            let mut before = (committed..removed).filter_map(known);
            before.find(|(position, config)| position.term == removal.term && is_leaving(config))
        });
        change_start.map_or(self.last(), |(position, _)| position.into())
    }

    /// Returns whether a change of the voters has begun and its end is not committed yet.
    pub fn is_changing(&self) -> bool {
        self.learner().is_some() || self.is_deciding_on_voters()
    }

    /// Returns whether a step of such a change waits for a majority, rather than for a learner.
    pub(crate) fn is_deciding_on_voters(&self) -> bool {
        let log = self.node.log();
        let committed = log.get_position_and_config(self.node.commit_index());
        self.node.config().is_joint_consensus()
            || committed.is_none_or(|(_, config)| config != log.latest_config())
    }

    fn config_to_change(&self) -> Result<ClusterConfig, ReplicaError> {
        self.is_leader().then(|| self.node.config().clone()).ok_or(ReplicaError::NotLeader(self.leader()))
    }

    fn propose_config(&mut self, config: ClusterConfig) -> Result<(), ReplicaError> {
        if self.node.propose_config(config).is_invalid() {
            return Err(ReplicaError::ChangeInProgress);
        }
        self.execute_actions(0);
        Ok(())
    }
}
