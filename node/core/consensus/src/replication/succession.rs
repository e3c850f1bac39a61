//! Carries out the selection and the replacements of voters, and decides when a voter that is shutting down can go.
//!
//! The successor first gets the log as a learner, which the catalogue names but does not list as a voter. Then one
//! joint consensus adds it and removes its predecessor, so a replacement never changes their number. Each step follows
//! from the log, so the next leader completes or cancels what this one has begun.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::Moment;

use super::attendance::SILENCE_MAX;
use super::consensus::Consensus;
use super::replacement::{Electorate, Presence, Replacement, Spare, Voter};
use super::selection::VoterStep;
use crate::history::{
    Candidacy, Catalogue, Entry, PeerHistories, Progress, Relation, VoterChange, VoterCount,
};
use crate::raft::{ReplicaError, VOTERS_MAX, VoterId};

/// What this node remembers between two looks at the fleet.
#[derive(Debug, Default)]
pub struct Succession {
    /// Since when each node has been a spare, while this one leads.
    spare_since: BTreeMap<VoterId, Moment>,
    attempt: Option<Attempt>,
    /// Since when this node has announced that it is shutting down.
    leaving_since: Option<Moment>,
}

/// What the mesh knows about the fleet.
#[derive(Debug)]
pub struct Membership {
    /// All members, including this node and lost ones.
    pub members: BTreeMap<NodeName, MemberStatus>,
    pub regions: Vec<RegionName>,
    /// Whether a live node runs an earlier release. The leader then selects no voters, and only replaces lost ones.
    pub has_earlier_release: bool,
}

#[derive(Debug)]
pub struct MemberStatus {
    pub region: RegionName,
    pub reach: Reach,
    /// Whether gossip says that it is draining, or has left after a drain.
    pub has_drained: bool,
    /// Whether it can only dial out. It gets no vote then, because it reaches some voters only through others.
    pub is_dial_only: bool,
}

/// The state of the tunnel to a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reach {
    Connected,
    Suspect,
    Unreachable,
}

/// A learner that is to become a voter.
#[derive(Debug, Clone, Copy)]
struct Attempt {
    learner: VoterId,
    /// It has caught up when it has saved the entry at this index.
    index: u64,
    since: Moment,
}

impl Succession {
    /// Sets what this node announces about itself. A node that never calls this takes no part in replacements.
    pub fn take_part<L>(&mut self, consensus: &mut Consensus<L>, is_leaving: bool, now: Moment) {
        self.leaving_since = is_leaving.then(|| self.leaving_since.unwrap_or(now));
        consensus.set_leaving(is_leaving, now);
    }

    pub fn is_leaving(&self) -> bool {
        self.leaving_since.is_some()
    }

    /// Returns whether a successor is catching up.
    pub fn is_replacing(&self) -> bool {
        self.attempt.is_some()
    }

    /// Forgets what this node has observed as the leader.
    pub fn follow(&mut self) {
        self.spare_since.clear();
        self.attempt = None;
    }

    /// Takes the leader's next step. Returns a change when it is proposed to the voters.
    pub fn lead<L>(
        &mut self,
        consensus: &mut Consensus<L>,
        membership: &Membership,
        peers: &PeerHistories,
        now: Moment,
    ) -> Result<Option<VoterStep>, ReplicaError> {
        let electorate = self.electorate(consensus, membership, peers, now);
        let since = |id| (id, self.spare_since.get(&id).copied().unwrap_or(now));
        self.spare_since =
            electorate.iter().flat_map(|known| &known.spares).map(|spare| since(spare.id)).collect();
        let chosen = electorate.and_then(|electorate| electorate.next_step());
        if !is_settled(consensus) || correct_catalogue(consensus, now)? {
            return Ok(None);
        }
        let attempt = self.attempt.take();
        match (consensus.replica.learner(), chosen) {
            // An operator is adding it.
            (Some(learner), _) if consensus.is_listed(learner) => {}
            (Some(learner), Some(VoterStep::Promote(chosen))) if chosen.successor.0 == learner => {
                let attempt = attempt.filter(|attempt| attempt.learner == learner);
                let attempt = attempt.unwrap_or_else(|| Attempt::new(learner, consensus, now));
                if consensus.replica.has_saved(learner, attempt.index) {
                    return promote(consensus, &chosen, now).map(|()| Some(VoterStep::Promote(chosen)));
                } else if now.since(attempt.since) < CATCH_UP_TIME_MAX {
                    self.attempt = Some(attempt);
                } else {
                    // This puts it behind the other spares.
                    self.spare_since.remove(&learner);
                }
            }
            (Some(learner), _) => consensus.replica.remove_voter(learner)?,
            (None, Some(VoterStep::Promote(Replacement { successor, .. }))) => {
                consensus.replica.add_learner(successor.0)?;
                record(consensus, &successor, false, now)?;
                self.attempt = Some(Attempt::new(successor.0, consensus, now));
            }
            (None, Some(VoterStep::Remove(id, node))) => {
                consensus.replica.remove_voter(id)?;
                record(consensus, &(id, node.clone()), false, now)?;
                return Ok(Some(VoterStep::Remove(id, node)));
            }
            (None, None) => {}
        }
        Ok(None)
    }

    /// Returns whether this node can stop: the majority does not need it, or waiting would not help.
    pub fn may_leave<L>(
        &self,
        consensus: &Consensus<L>,
        membership: &Membership,
        peers: &PeerHistories,
        now: Moment,
    ) -> bool {
        let Some(since) = self.leaving_since else { return true };
        // Other voters may be shutting down at this moment, or the leader may be giving this node a vote.
        let has_listened = now.since(since) >= NOTICE_TIME;
        let replica = consensus.replica();
        let has_leader = replica.active_leader(now).is_some();
        if !consensus.is_voter() && !consensus.is_leader() {
            return has_listened || !has_leader;
        }
        if has_leader && replica.is_deciding_on_voters() {
            return false;
        }
        self.electorate(consensus, membership, peers, now).is_none_or(|electorate| {
            let is_needed = electorate.is_endangered() && electorate.next_step().is_some();
            let may_become_needed =
                electorate.is_automatic && electorate.voters.len() > 1 || !electorate.spares.is_empty();
            !is_needed && (has_listened || !may_become_needed)
        })
    }

    /// Returns `None` while a running voter takes no part.
    fn electorate<'a, L>(
        &self,
        consensus: &'a Consensus<L>,
        membership: &'a Membership,
        peers: &PeerHistories,
        now: Moment,
    ) -> Option<Electorate<'a>> {
        let catalogue = consensus.catalogue();
        let own = consensus.progress(now);
        let announced =
            |node: &NodeName| if node == consensus.node() { Some(&own) } else { peers.progress(node) };
        let mut voters = Vec::new();
        for id in consensus.replica.voters().voters() {
            let node = &catalogue.voter(id.0)?.node;
            let member = membership.members.get(node);
            let reach = member.map_or(Reach::Unreachable, |member| member.reach);
            let progress = announced(node).filter(|_| reach != Reach::Unreachable);
            if progress.is_some_and(|progress| progress.candidacy.is_none()) {
                return None;
            }
            let silence = consensus.attendance.silence(id.0, now);
            let candidacy =
                progress.filter(|progress| can_save(progress)).and_then(|progress| progress.candidacy);
            let presence = match candidacy.filter(|candidacy| candidacy.id == id.0 && silence < SILENCE_MAX) {
                None => Presence::Absent,
                Some(Candidacy { is_leaving: true, .. }) => Presence::Leaving,
                Some(_) if reach == Reach::Suspect => Presence::Suspect,
                Some(_) => Presence::Staying,
            };
            let region = member.map(|member| &member.region);
            let has_drained = member.is_some_and(|member| member.has_drained);
            voters.push(Voter { id, node, region, presence, has_drained, silence });
        }
        let reachable = membership
            .members
            .iter()
            .filter(|(_, member)| member.reach != Reach::Unreachable && !member.is_dial_only);
        let spares = reachable.filter_map(|(node, member)| {
            let id = eligible_id(node, announced(node)?, catalogue)?;
            let stable_for = self.spare_since.get(&id).map_or(Duration::ZERO, |since| now.since(*since));
            let is_suspect = member.reach == Reach::Suspect;
            Some(Spare { id, node, region: &member.region, stable_for, is_suspect })
        });
        Some(Electorate {
            spares: spares.filter(|spare| voters.iter().all(|voter| voter.id != spare.id)).collect(),
            has_outage: voters.iter().any(|voter| membership.is_lost_with_region(voter.node)),
            voters,
            regions: &membership.regions,
            wanted: usize::from(catalogue.voters_wanted()).min(VOTERS_MAX),
            is_automatic: catalogue.voter_count() == VoterCount::Automatic && !membership.has_earlier_release,
            own: consensus.replica.id(),
        })
    }
}

impl Membership {
    fn is_lost_with_region(&self, node: &NodeName) -> bool {
        self.members.get(node).is_some_and(|lost| {
            let mut neighbours = self.members.values().filter(|member| member.region == lost.region);
            !lost.has_drained && neighbours.all(|member| member.reach != Reach::Connected)
        })
    }
}

impl Attempt {
    fn new<L>(learner: VoterId, consensus: &Consensus<L>, now: Moment) -> Self {
        Self { learner, index: consensus.replica.last().index, since: now }
    }
}

/// Returns the number under which a node can become a voter, if it is fit for that.
fn eligible_id(node: &NodeName, progress: &Progress, catalogue: &Catalogue) -> Option<VoterId> {
    let Candidacy { id, is_leaving } = progress.candidacy?;
    let is_clone = catalogue.voter(id).is_some_and(|known| known.node != *node);
    let has_all_documents = progress.lineage?.checksum.is_some();
    let follows = has_all_documents && catalogue.relation(progress) == Relation::Same && can_save(progress);
    (follows && !is_leaving && !is_clone).then_some(VoterId(id))
}

fn can_save(progress: &Progress) -> bool {
    progress.condition.as_ref().is_some_and(|condition| !condition.is_disk_failing)
}

/// Returns whether everything that this leader and earlier ones have proposed about voters is committed and applied.
fn is_settled<L>(consensus: &Consensus<L>) -> bool {
    let replica = consensus.replica();
    let is_about_voter = |entry: &[u8]| {
        entry.len() <= VOTER_ENTRY_BYTES_MAX && matches!(Entry::decode(entry), Ok(Entry::Voter(_)))
    };
    replica.committed().term == replica.term()
        && !replica.is_deciding_on_voters()
        && !replica
            .commands_after(consensus.catalogue().index())
            .iter()
            .any(|(_, entry)| is_about_voter(entry))
}

/// Proposes an entry that was lost with a leader, although its change of the voters was not. Returns whether one was.
fn correct_catalogue<L>(consensus: &mut Consensus<L>, now: Moment) -> Result<bool, ReplicaError> {
    let actual = consensus.replica.voters();
    let wrong = consensus.catalogue().voters().filter(|known| {
        known.is_voter != actual.voters().any(|id| id.0 == known.id)
            && actual.learners().all(|id| id.0 != known.id)
    });
    let Some(known) = wrong.min_by_key(|known| known.is_voter).cloned() else { return Ok(false) };
    record(consensus, &(VoterId(known.id), known.node), !known.is_voter, now).map(|()| true)
}

fn promote<L>(
    consensus: &mut Consensus<L>,
    replacement: &Replacement,
    now: Moment,
) -> Result<(), ReplicaError> {
    let Replacement { successor, replaced } = replacement;
    consensus.replica.promote(successor.0, replaced.as_ref().map(|(id, _)| *id))?;
    record(consensus, successor, true, now)?;
    replaced.iter().try_for_each(|replaced| record(consensus, replaced, false, now))
}

fn record<L>(
    consensus: &mut Consensus<L>,
    (id, node): &(VoterId, NodeName),
    is_voter: bool,
    now: Moment,
) -> Result<(), ReplicaError> {
    let wanted = Some(consensus.catalogue().voter_count().stored());
    consensus
        .propose(&Entry::Voter(VoterChange { id: id.0, node: node.clone(), is_voter, wanted }), now)
        .map(drop)
}

/// How long a learner may take to get the log.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(30);
/// Longer than a round trip between any two nodes.
const NOTICE_TIME: Duration = Duration::from_millis(500);
/// Longer entries are not decoded to find those about voters.
const VOTER_ENTRY_BYTES_MAX: usize = 512;

#[cfg(test)]
mod tests;
