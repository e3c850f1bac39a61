//! One voter's replica of the log: Raft as a state machine without I/O.
//!
//! The library `noraft` decides about positions in the log. This module adds what it leaves to its users: the
//! payloads of entries, limits for messages, checks of what peers send, and the time.
//!
//! After every call that changes a [`Replica`], the caller executes what is [ready](Replica::ready), and
//! [begins a save](Replica::begin_save) unless one is in progress. The replica can be used in the meantime.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_atomics::Moment;
use noraft::{CommitStatus, Log, LogIndex, Message, Node, NodeId, Term};

use self::election::Election;
use self::entry::SNAPSHOT_INDEX_MAX;
use self::payloads::Payloads;
use self::rounds::Rounds;
use self::saving::Durability;
use self::sending::Flight;

mod election;
mod entry;
mod error;
mod membership;
mod message;
mod payloads;
mod receiving;
mod rounds;
mod saved;
mod saving;
mod sending;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod voters;

pub use entry::{LogEntry, PAYLOAD_BYTES_MAX, Position};
pub use error::{DecodeError, ReplicaError};
pub use message::{AppendCall, MESSAGE_BYTES_MAX, VoterMessage};
pub use noraft::{CommitStatus as ProposalStatus, Role};
pub use rounds::Round;
pub use saved::{Ballot, Output, Save, SavedLog, SnapshotMeta};
pub use voters::{VOTERS_MAX, VoterId, VoterSet};

/// One voter's replica of the log.
///
/// Its memory is bounded by the entries that have not been removed with [`compact`](Self::compact).
#[derive(Debug, Clone)]
pub struct Replica {
    node: Node,
    payloads: Payloads,
    election: Election,
    rounds: Rounds,
    /// The large entries that are on the way to each voter.
    flights: BTreeMap<NodeId, Flight>,
    /// The entries that were last sent to each voter because its reply lacked them.
    repetitions: BTreeMap<NodeId, Flight>,
    /// The latest time that the caller has passed.
    now: Moment,
    /// When an election or a heartbeat is due.
    timer: Moment,
    durability: Durability,
    /// The learner that does not become a voter by merely catching up.
    held_learner: Option<VoterId>,
    is_abstaining: bool,
    is_ballot_unsaved: bool,
    is_snapshot_unsaved: bool,
    messages: Vec<(VoterId, VoterMessage)>,
    snapshots: BTreeSet<VoterId>,
}

impl Replica {
    /// Creates the replica of voter `id` from its disk. With an empty disk, it waits until a leader adds it
    /// or [`found`](Self::found) is called.
    ///
    /// Committed entries after the snapshot are returned again, so the application must skip those that it
    /// has already applied. `seed` should be different on each voter.
    pub fn new(id: VoterId, saved: &SavedLog, seed: u64, now: Moment) -> Result<Self, ReplicaError> {
        let SavedLog { ballot, snapshot, entries } = saved;
        let positions = entry::positions(snapshot.position, entries, ballot.term);
        let log = Log::new(snapshot.voters.0.clone(), positions.ok_or(ReplicaError::Inconsistent)?);
        let vote = ballot.vote.map(NodeId::from);
        let mut replica = Self {
            node: Node::restart(id.into(), Term::new(ballot.term), vote, log),
            payloads: Payloads::new(snapshot.position.index, entries),
            election: Election::new(vote, seed, now),
            rounds: Rounds::new(now),
            flights: BTreeMap::new(),
            repetitions: BTreeMap::new(),
            now,
            timer: now,
            durability: Durability::of(saved),
            held_learner: None,
            is_abstaining: false,
            is_ballot_unsaved: false,
            is_snapshot_unsaved: false,
            messages: Vec::new(),
            snapshots: BTreeSet::new(),
        };
        replica.execute_actions(0);
        Ok(replica)
    }

    /// Begins a new history with this voter as the only one. Refused if the log has entries or a leader has
    /// contacted this voter.
    pub fn found(&mut self, now: Moment) -> Result<(), ReplicaError> {
        self.advance(now);
        if self.leader().is_some() || self.node.create_cluster(&[self.node.id()]).is_invalid() {
            return Err(ReplicaError::NotEmpty);
        }
        self.execute_actions(0);
        Ok(())
    }

    /// Returns when [`tick`](Self::tick) must be called next.
    pub fn deadline(&self) -> Moment {
        let round = self.rounds.due().filter(|_| self.is_leader());
        round.map_or(self.timer, |due| due.min(self.timer))
    }

    /// Sends a heartbeat or begins an election, if it is time for it.
    pub fn tick(&mut self, now: Moment) {
        self.advance(now);
        if self.now < self.deadline() {
            return;
        }
        if self.is_leader() {
            self.rounds.begin(self.now);
            self.node.heartbeat();
            self.execute_actions(0);
        } else {
            self.begin_pre_vote();
        }
    }

    /// Appends a command. It is committed when [`Output::committed`] contains its index and
    /// [`status`](Self::status) confirms its position; another leader may have replaced it.
    pub fn propose(&mut self, payload: Bytes, now: Moment) -> Result<Position, ReplicaError> {
        self.advance(now);
        if payload.len() > PAYLOAD_BYTES_MAX {
            return Err(ReplicaError::TooLarge);
        }
        let position = self.node.propose_command();
        if position.is_invalid() {
            return Err(ReplicaError::NotLeader(self.leader()));
        }
        self.payloads.replace(position.index.get(), &[LogEntry::Command(payload)]);
        self.execute_actions(0);
        Ok(position.into())
    }

    /// Returns what has become of the entry at `position`. An entry is committed when an output contains it,
    /// and unknown when it has been compacted.
    pub fn status(&self, position: Position) -> ProposalStatus {
        match self.node.get_commit_status(position.into()) {
            CommitStatus::Committed if position.index > self.payloads.returned() => CommitStatus::InProgress,
            status => status,
        }
    }

    /// Begins a round of heartbeats. If [`is_confirmed`](Self::is_confirmed) holds for it later, this voter
    /// was the leader when this function was called, and no voter with a higher term was.
    ///
    /// Calls within 25 ms share a round.
    pub fn begin_round(&mut self, now: Moment) -> Round {
        self.advance(now);
        let round = Round { term: self.term(), number: self.rounds.request() };
        if self.is_leader() {
            self.tick(now);
        }
        round
    }

    /// Returns whether a majority has confirmed `round` and this voter still leads in the same term.
    pub fn is_confirmed(&self, round: Round) -> bool {
        self.is_leader()
            && round.term == self.term()
            && self.rounds.is_confirmed(round.number, self.node.id(), self.node.config())
    }

    /// Returns the voters that have confirmed `round`, including this one. There are none unless it still leads
    /// in the same term.
    pub fn confirming(&self, round: Round) -> Vec<VoterId> {
        let is_current = self.is_leader() && round.term == self.term();
        let confirms =
            |voter: &VoterId| *voter == self.id() || self.rounds.has_confirmed((*voter).into(), round.number);
        self.voters().voters().filter(|voter| is_current && confirms(voter)).collect()
    }

    /// Returns the leader of the current term, if it is known.
    pub fn leader(&self) -> Option<VoterId> {
        let leader = self.election.leader(self.node.current_term());
        leader.filter(|leader| self.is_leader() || *leader != self.node.id()).map(VoterId::from)
    }

    /// Returns the leader if it is active, as far as this voter can tell: a follower has heard from it lately,
    /// and the leader itself gets replies from a majority.
    pub fn active_leader(&self, now: Moment) -> Option<VoterId> {
        let is_active = if self.is_leader() {
            let round =
                self.rounds.number().saturating_sub(ROUNDS_UNCONFIRMED_MAX).min(self.rounds.overdue());
            self.rounds.is_confirmed(round, self.node.id(), self.node.config())
        } else {
            !self.election.is_leader_lost(now)
        };
        self.leader().filter(|_| is_active)
    }

    pub fn id(&self) -> VoterId {
        self.node.id().into()
    }

    pub fn term(&self) -> u64 {
        self.node.current_term().get()
    }

    pub fn role(&self) -> Role {
        self.node.role()
    }

    fn is_leader(&self) -> bool {
        self.node.role().is_leader()
    }

    /// Returns the index after which the log begins.
    pub fn start(&self) -> u64 {
        self.node.log().snapshot_position().index.get()
    }

    /// Returns the position of the last entry.
    pub fn last(&self) -> Position {
        self.node.log().last_position().into()
    }

    /// Returns the position of the last entry that is committed, or will be once this voter has saved it.
    fn committed_in_memory(&self) -> Position {
        let index = self.node.commit_index();
        let term = self.node.log().entries().get_term(index).unwrap_or(Term::ZERO);
        Position { term: term.get(), index: index.get() }
    }

    /// Returns the position and voters at `index`, which accompany the state of the application at this
    /// index. Returns `None` if the log does not contain it.
    pub fn snapshot_at(&self, index: u64) -> Option<SnapshotMeta> {
        let (position, config) = self.node.log().get_position_and_config(LogIndex::new(index))?;
        Some(SnapshotMeta { position: position.into(), voters: VoterSet(config.clone()) })
    }

    /// Removes the entries up to `index`, and more if the others have over `bytes`, but none after the last one
    /// that has been returned as committed. The saved state of the application must contain them.
    ///
    /// A voter that lacks removed entries needs the state of the application instead, so it is better to
    /// keep some.
    pub fn compact(&mut self, index: u64, bytes: usize) {
        let index = index.max(self.payloads.last_beyond(bytes)).min(self.payloads.returned());
        let is_new = index > self.node.log().snapshot_position().index.get();
        if let Some(snapshot) = self.snapshot_at(index).filter(|_| is_new) {
            self.replace_snapshot(snapshot);
        }
    }

    /// Continues after a state of the application that another voter has sent. Returns `false` if it is not
    /// newer than what has been returned as committed, or if no leader has contacted this voter yet.
    ///
    /// Otherwise the caller saves this state before or together with the next output.
    pub fn install_snapshot(&mut self, snapshot: SnapshotMeta) -> bool {
        let newer = self.payloads.returned() + 1..=SNAPSHOT_INDEX_MAX;
        let is_valid = newer.contains(&snapshot.position.index) && !snapshot.voters.is_empty();
        let common = self.payloads.returned();
        let is_installed = is_valid && self.replace_snapshot(snapshot);
        if is_installed {
            self.durability.limit(common);
        }
        is_installed
    }

    fn replace_snapshot(&mut self, snapshot: SnapshotMeta) -> bool {
        let SnapshotMeta { position, voters } = snapshot;
        let is_replaced = self.node.handle_snapshot_installed(position.into(), voters.0);
        if is_replaced {
            self.payloads.remove_to(position.index);
            self.is_snapshot_unsaved = true;
            self.execute_actions(0);
        }
        is_replaced
    }

    /// Returns the commands after `index`, whether they are committed or not.
    pub fn commands_after(&self, index: u64) -> Vec<(u64, Bytes)> {
        self.payloads.after(index)
    }

    /// Decides whether this voter abstains from leading. If so, it stops leading and begins no election, but
    /// still votes and follows.
    pub fn set_abstaining(&mut self, is_abstaining: bool) {
        self.is_abstaining = is_abstaining;
        if is_abstaining && !self.node.role().is_follower() {
            // `noraft` only steps down for a message of a later term from another node.
            let from = NodeId::new(!self.node.id().get());
            self.handle(&Message::RequestVoteReply {
                from,
                term: Term::new(self.term() + 1),
                vote_granted: false,
            });
        }
    }

    /// Asks the other voters whether they would support an election.
    fn begin_pre_vote(&mut self) {
        self.reset_timer();
        let id = self.node.id();
        // While its vote is being saved, the election that it belongs to can still succeed.
        if voters::is_voter(self.node.config(), id) && !self.is_abstaining && self.is_ballot_saved() {
            let attempt = self.election.begin_pre_vote(id);
            let last = self.last();
            let others = self.voters();
            let others = others.voters().filter(|voter| *voter != id.into());
            self.messages.extend(others.map(|voter| (voter, VoterMessage::PreVoteCall { attempt, last })));
            self.campaign_with_majority();
        }
    }

    /// Begins an election if a majority supports it.
    fn campaign_with_majority(&mut self) {
        if self.election.take_majority(self.node.config()) && !self.is_abstaining {
            self.node.handle_election_timeout();
            self.execute_actions(0);
        }
    }

    fn reset_timer(&mut self) {
        self.timer = if !self.is_leader() {
            let patience = self.election.patience(self.node.config(), self.node.id());
            let is_waiting = self.is_abstaining || !self.is_ballot_saved();
            // The only voter has no patience, and would try again without a pause.
            self.now + if is_waiting { patience.max(HEARTBEAT_INTERVAL) } else { patience }
        } else if self.timer > self.now {
            // New entries do not replace a heartbeat, because they wait for the disk.
            self.timer.min(self.now + HEARTBEAT_INTERVAL)
        } else {
            self.now + HEARTBEAT_INTERVAL
        };
    }

    fn advance(&mut self, now: Moment) {
        self.now = self.now.max(now);
    }
}

/// How often a leader shows that it exists. Two lost heartbeats in succession must not make followers
/// support another one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
const _: () = assert!(3 * HEARTBEAT_INTERVAL.as_millis() < election::LEADER_SILENCE.as_millis());
/// A leader that has sent more rounds of heartbeats than this without replies from a majority is not active.
/// These are 5 s, or less if rounds were requested; those of the last second or two never count.
const ROUNDS_UNCONFIRMED_MAX: u64 = 20;
