//! This node's part in the consensus of the voters: heartbeats, elections and leases, who may speak as a voter,
//! and when this one must not lead.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use super::attendance::Attendance;
use crate::history::{Candidacy, Catalogue, Condition, Entry, Notice, Progress};
use crate::lease::{Answer, Grantor, IncomingAsk};
use crate::raft::{Position, Replica, ReplicaError, Role, Save, SnapshotMeta, VoterId, VoterMessage};

/// The replica of the log, and what is decided from it. `L` is where the answer to an ask for leases goes.
///
/// After every call that changes it, the caller calls [`handle_timeout`](Self::handle_timeout).
pub struct Consensus<L> {
    node: NodeName,
    pub(super) replica: Replica,
    /// The catalogue after the entries that were applied.
    catalogue: Arc<Catalogue>,
    /// The committed entries that the catalogue lacks.
    committed: Vec<(u64, Bytes)>,
    pub(super) attendance: Attendance,
    /// Whether this node is shutting down; `None` if it takes no part in the replacement of voters.
    is_leaving: Option<bool>,
    verdict: Verdict,
    grantor: Grantor<L>,
    /// When the save or read in progress began.
    disk_busy_since: Option<Moment>,
    has_save_failed: bool,
    /// The state at the last timeout.
    leadership: Option<Leadership>,
    next_announcement: Moment,
}

/// What the caller has to do at once.
#[derive(Debug)]
pub enum Output<'a, L> {
    Send {
        to: &'a NodeName,
        notice: &'a Notice,
    },
    /// Sends a long notice that is encoded in parts.
    SendParts {
        to: &'a NodeName,
        parts: Vec<Bytes>,
    },
    /// Sends a notice to all connected nodes.
    Broadcast(&'a Notice),
    Answer {
        reply: L,
        answer: Answer,
    },
    Log {
        term: u64,
        event: LeadershipEvent<'a>,
    },
}

/// A change of leadership that operators should know about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeadershipEvent<'a> {
    SteppedDown { reason: &'static str },
    Elected(&'a NodeName),
    ElectionStarted,
    Lost(&'a NodeName),
}

/// The result of `Consensus::discard_entries`, which removes the entries of erased tenants from the log: whether they are
/// gone, or what is needed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Discarding {
    /// Nothing: the log has none of them, and will not get them.
    Done,
    /// This voter has yet to hear that they are committed.
    NeedsLeader,
    /// They are from a time in which this node was a voter, and no leader continues them.
    NeedsNewLog,
}

/// What comparisons with other nodes have shown.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    pub(super) condition: Condition,
    /// Whether a conflict with another node forbids this one to lead.
    pub(super) gives_way: bool,
    /// The leader that a voter has named.
    pub(super) reported_leader: Option<NodeName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Leadership {
    term: u64,
    role: Role,
    leader: Option<NodeName>,
    abstention: Option<&'static str>,
}

impl<L> Consensus<L> {
    pub fn new(node: NodeName, replica: Replica, catalogue: Arc<Catalogue>) -> Self {
        Self {
            node,
            replica,
            catalogue,
            committed: Vec::new(),
            attendance: Attendance::default(),
            is_leaving: None,
            verdict: Verdict::default(),
            grantor: Grantor::default(),
            disk_busy_since: None,
            has_save_failed: false,
            leadership: None,
            next_announcement: Moment::default(),
        }
    }

    /// Takes a message that the node `from` has sent as `voter` to the voter `to`. Ignores it if either is wrong.
    pub fn handle_vote(&mut self, from: &NodeName, voter: u64, to: u64, message: Bytes, now: Moment) {
        if VoterId(to) == self.replica.id()
            && self.is_identity_of(voter, from)
            && let Ok(message) = VoterMessage::decode(message)
        {
            self.attendance.record_contact(voter, now);
            self.replica.hold_learner(self.successor());
            self.replica.receive(VoterId(voter), message, now);
        }
    }

    /// Takes an ask for leases, or redirects it to the leader.
    pub fn handle_ask(
        &mut self,
        incoming: IncomingAsk<'_, L>,
        now: Moment,
        emit: &mut impl FnMut(Output<'_, L>),
    ) {
        if self.grantor.is_reigning() {
            self.grantor.handle_ask(incoming, &mut self.replica, now);
        } else {
            let answer = incoming.ask.redirect(self.leader(now).as_ref());
            emit(Output::Answer { reply: incoming.reply, answer });
        }
    }

    /// Does what is due. Returns whether entries were committed or the leadership has changed.
    pub fn handle_timeout(&mut self, now: Moment, emit: &mut impl FnMut(Output<'_, L>)) -> bool {
        let abstention = self.abstention(now);
        self.replica.set_abstaining(abstention.is_some());
        self.replica.tick(now);
        let mut has_committed = self.flush_replica(now, emit);
        self.send_leases(now, emit);
        has_committed |= self.flush_replica(now, emit);
        let leader = self.is_leader().then(|| self.replica.id().0);
        self.attendance.update(&self.catalogue, leader, now);
        let has_other_leadership = self.update_leadership(abstention, now, emit);
        if has_other_leadership || now >= self.next_announcement {
            self.announce(now, emit);
        }
        has_committed || has_other_leadership
    }

    /// Returns when [`handle_timeout`](Self::handle_timeout) is due at the latest.
    pub fn poll_timeout(&self) -> Moment {
        self.replica.deadline().min(self.next_announcement)
    }

    pub fn propose(&mut self, entry: &Entry, now: Moment) -> Result<Position, ReplicaError> {
        self.propose_encoded(entry.encode().into(), now)
    }

    /// Like [`propose`](Self::propose), for an entry that can take long to encode.
    pub fn propose_encoded(&mut self, entry: Bytes, now: Moment) -> Result<Position, ReplicaError> {
        self.replica.propose(entry, now)
    }

    /// Returns the committed entries that the catalogue lacks, with their indexes.
    pub fn committed(&self) -> &[(u64, Bytes)] {
        &self.committed
    }

    /// Forgets the first `count` of the [committed](Self::committed) entries, and shortens the log.
    pub fn finish_applying(&mut self, count: usize) {
        self.committed.drain(..count);
        self.replica.compact(self.catalogue.index().saturating_sub(RETAINED_ENTRIES), RETAINED_BYTES_MAX);
    }

    /// Removes the applied entries up to `index` from the log, as far as that is possible now.
    pub fn discard_entries(&mut self, index: u64) -> Discarding {
        let index = index.min(self.catalogue.index());
        if self.committed.first().is_none_or(|(first, _)| *first > index) {
            self.replica.compact(index, usize::MAX);
        }
        if self.replica.start() >= index {
            Discarding::Done
        } else if self.is_listed(self.replica.id()) || self.is_voter() {
            Discarding::NeedsLeader
        } else if self.replica.commands_after(0).first().is_some_and(|(first, _)| *first <= index) {
            Discarding::NeedsNewLog
        } else {
            Discarding::Done
        }
    }

    /// Continues with another catalogue, and with another `replica` if the log does not lead to it.
    pub fn set_catalogue(
        &mut self,
        catalogue: Arc<Catalogue>,
        replica: Option<Replica>,
        now: Moment,
        emit: &mut impl FnMut(Output<'_, L>),
    ) {
        self.catalogue = catalogue;
        if let Some(replica) = replica {
            self.replica = replica;
            self.committed.clear();
        }
        self.announce(now, emit);
    }

    /// Continues the log after records that were copied from another node.
    pub fn install_snapshot(&mut self, snapshot: SnapshotMeta) {
        self.replica.install_snapshot(snapshot);
    }

    pub fn verdict(&self) -> &Verdict {
        &self.verdict
    }

    /// Replaces the verdict, and announces it.
    pub fn set_verdict(&mut self, verdict: Verdict, now: Moment, emit: &mut impl FnMut(Output<'_, L>)) {
        self.verdict = verdict;
        self.announce(now, emit);
    }

    /// Forbids or permits this node to lead, until the next verdict.
    pub fn set_gives_way(&mut self, gives_way: bool) {
        self.verdict.gives_way = gives_way;
    }

    /// Announces with the next timeout whether this node is shutting down.
    pub(super) fn set_leaving(&mut self, is_leaving: bool, now: Moment) {
        self.is_leaving = Some(is_leaving);
        self.next_announcement = now;
    }

    /// Returns what has changed in the log since the last save.
    pub fn begin_save(&mut self, now: Moment) -> Save {
        self.disk_busy_since = Some(now);
        self.replica.begin_save(now)
    }

    /// Ends the save in progress. After a failure, the next one has to write the whole log.
    pub fn finish_save(&mut self, is_saved: bool, now: Moment) {
        self.disk_busy_since = None;
        self.has_save_failed = !is_saved;
        if is_saved {
            self.replica.finish_save(now);
        }
    }

    /// Records since when a read between two saves has been waiting for the disk, or that it has ended.
    pub fn set_reading_since(&mut self, since: Option<Moment>) {
        self.disk_busy_since = since;
    }

    /// Returns whether the disk reports errors, or does not respond.
    pub(super) fn is_disk_failing(&self, now: Moment) -> bool {
        self.has_save_failed || self.disk_busy_since.is_some_and(|since| now.since(since) >= SAVE_TIME_MAX)
    }

    pub fn node(&self) -> &NodeName {
        &self.node
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    pub fn catalogue(&self) -> &Arc<Catalogue> {
        &self.catalogue
    }

    pub fn is_leader(&self) -> bool {
        self.replica.role().is_leader()
    }

    /// Returns what other nodes have to know about the history of this one.
    pub fn progress(&self, now: Moment) -> Progress {
        let listed = self.catalogue.voters().find(|voter| voter.is_voter && voter.node == self.node);
        let is_log_behind = listed.is_some_and(|voter| {
            voter.id != self.replica.id().0 || self.replica.last().index < self.catalogue.index()
        });
        let leader = self.leader(now).map(|leader| leader.to_string());
        let reported_leader = if leader.is_some() { None } else { self.verdict.reported_leader.as_ref() };
        Progress {
            leader,
            reported_leader: reported_leader.map(ToString::to_string),
            silent_voters: self.is_leader().then(|| self.attendance.silent.clone()),
            condition: Some(Condition {
                is_disk_failing: self.is_disk_failing(now),
                is_log_behind,
                ..self.verdict.condition.clone()
            }),
            candidacy: self.is_leaving.map(|is_leaving| Candidacy { id: self.replica.id().0, is_leaving }),
            ..Progress::of(&self.catalogue)
        }
    }

    /// Returns the name of the leader, if this node is a voter and sees one.
    pub(super) fn leader(&self, now: Moment) -> Option<NodeName> {
        self.node_of(self.replica.active_leader(now).filter(|_| self.is_voter())?)
    }

    /// Returns whether this node is a voter. One that was removed may know that only from the catalogue.
    pub(super) fn is_voter(&self) -> bool {
        let id = self.replica.id();
        let is_removed = self.catalogue.voter(id.0).is_some_and(|voter| !voter.is_voter);
        !is_removed && self.replica.voters().voters().any(|voter| voter == id)
    }

    /// Returns whether the catalogue lists this voter.
    pub(super) fn is_listed(&self, voter: VoterId) -> bool {
        self.catalogue.voter(voter.0).is_some_and(|known| known.is_voter)
    }

    /// Returns the learner, unless an operator has added it.
    fn successor(&self) -> Option<VoterId> {
        self.replica.learner().filter(|learner| !self.is_listed(*learner))
    }

    /// Returns whether a change of the voters is in progress that needs no operator to end.
    pub fn is_changing_voters(&self) -> bool {
        self.successor().is_some() || self.replica.is_deciding_on_voters()
    }

    /// Returns the name of the node with this voter.
    pub(super) fn node_of(&self, voter: VoterId) -> Option<NodeName> {
        self.catalogue.voter(voter.0).map(|known| known.node.clone())
    }

    /// Returns whether `node` may send messages as `voter`. A node that lags behind does not know all voters
    /// yet, and accepts the messages that let it catch up.
    fn is_identity_of(&self, voter: u64, node: &NodeName) -> bool {
        // A node that has returned empty has two numbers, until the new one has replaced the old.
        self.catalogue.voter(voter).is_some_and(|known| known.node == *node)
            || self
                .catalogue
                .voters()
                .all(|known| (known.id == voter) == (known.node == *node) || !known.is_voter)
    }

    /// Returns why this node must not lead, if that is so.
    fn abstention(&self, now: Moment) -> Option<&'static str> {
        if self.replica.last().index < self.catalogue.index() {
            Some("other nodes have entries that its log lacks")
        } else if self.verdict.gives_way {
            Some("its history conflicts with that of another node")
        } else if self.is_disk_failing(now) && self.replica.voters().voters().count() > 1 {
            Some("it cannot save the history")
        } else {
            None
        }
    }

    /// Sends what the replica has ready. Returns whether it has committed entries.
    fn flush_replica(&mut self, now: Moment, emit: &mut impl FnMut(Output<'_, L>)) -> bool {
        let output = self.replica.ready();
        for (voter, message) in output.send {
            if let Some((parts, node)) =
                message.encode_long().and_then(|parts| Some((parts, self.node_of(voter)?)))
            {
                let parts = Notice::encode_vote(self.replica.id().0, voter.0, parts);
                emit(Output::SendParts { to: &node, parts });
                continue;
            }
            let mut encoded = BytesMut::new();
            message.encode(&mut encoded);
            let notice = Notice::Vote { from: self.replica.id().0, to: voter.0, message: encoded.freeze() };
            self.send(voter, &notice, emit);
        }
        for voter in output.snapshots {
            self.send(voter, &Notice::Progress(Progress { is_needed: true, ..self.progress(now) }), emit);
        }
        let has_committed = !output.committed.is_empty();
        self.committed.extend(output.committed);
        has_committed
    }

    fn send(&self, voter: VoterId, notice: &Notice, emit: &mut impl FnMut(Output<'_, L>)) {
        if let Some(node) = self.node_of(voter) {
            emit(Output::Send { to: &node, notice });
        }
    }

    /// Sends the answers about leases that the voters have confirmed.
    fn send_leases(&mut self, now: Moment, emit: &mut impl FnMut(Output<'_, L>)) {
        // A reign begins with the holders according to all committed entries.
        if !self.committed.is_empty() && self.grantor.begins_reign(&self.replica) {
            return;
        }
        for (reply, answer) in self.grantor.poll(&mut self.replica, self.catalogue.holders(), now) {
            emit(Output::Answer { reply, answer });
        }
    }

    /// Reports elections and their results. Returns whether there is news.
    fn update_leadership(
        &mut self,
        abstention: Option<&'static str>,
        now: Moment,
        emit: &mut impl FnMut(Output<'_, L>),
    ) -> bool {
        let abstention = abstention.filter(|_| self.is_voter());
        let term = self.replica.term();
        let current = Leadership { term, role: self.replica.role(), leader: self.leader(now), abstention };
        let Some(before) = self.leadership.replace(current.clone()).filter(|before| *before != current)
        else {
            return false;
        };
        let event = match (&current.leader, &before.leader, abstention) {
            (_, _, Some(reason)) if before.role.is_leader() => LeadershipEvent::SteppedDown { reason },
            (Some(leader), former, _) if former.as_ref() != Some(leader) || before.term != term => {
                LeadershipEvent::Elected(leader)
            }
            _ if current.role.is_candidate() => LeadershipEvent::ElectionStarted,
            (None, Some(leader), _) => LeadershipEvent::Lost(leader),
            _ => return true,
        };
        emit(Output::Log { term, event });
        true
    }

    /// Tells all connected nodes how much of the history this one has.
    fn announce(&mut self, now: Moment, emit: &mut impl FnMut(Output<'_, L>)) {
        self.next_announcement = now + ANNOUNCE_INTERVAL;
        if self.catalogue.index() > 0 {
            emit(Output::Broadcast(&Notice::Progress(self.progress(now))));
        }
    }
}

/// How often a node repeats how much of the history it has, for nodes that have missed it.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(2);
/// A leader whose disk takes longer than this lets another voter lead.
const SAVE_TIME_MAX: Duration = Duration::from_secs(10);
/// The number of applied entries that the log keeps, for voters that lag behind.
const RETAINED_ENTRIES: u64 = 1_000;
/// The maximum size of these entries, in bytes.
const RETAINED_BYTES_MAX: usize = 8 * 1024 * 1024;
