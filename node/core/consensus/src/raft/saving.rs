//! Saves the log while the replica goes on. Only what promises something about the disk waits for it, so
//! heartbeats and their replies continue while a disk is slow.

use std::mem;

use graticule_node_atomics::Moment;
use noraft::LogIndex;

use super::voters::is_majority;
use super::{Ballot, Output, Position, Replica, Save, SavedLog, VoterId, VoterMessage};

/// How much of a replica is on disk.
#[derive(Debug, Clone)]
pub(super) struct Durability {
    saved: Extent,
    /// What will be on disk after the save in progress, and when that began.
    saving: Option<(Extent, Moment)>,
    /// The term and round of the last reply that named the end of the saved log instead of that in memory.
    provisional_reply: Option<(u64, u64)>,
    /// The index up to which this voter has committed while it needed no other.
    committed_alone: u64,
}

#[derive(Debug, Clone, Copy)]
struct Extent {
    ballot: Ballot,
    /// The index up to which the logs on disk and in memory are equal.
    index: u64,
}

impl Durability {
    pub(super) fn of(log: &SavedLog) -> Self {
        let index = log.snapshot.position.index + log.entries.len() as u64;
        Self {
            saved: Extent { ballot: log.ballot, index },
            saving: None,
            provisional_reply: None,
            committed_alone: 0,
        }
    }

    /// Records that the entries after `index` have changed in memory.
    pub(super) fn limit(&mut self, index: u64) {
        let saving = self.saving.iter_mut().map(|(extent, _)| extent);
        for extent in saving.chain([&mut self.saved]) {
            extent.index = extent.index.min(index);
        }
    }
}

impl Replica {
    /// Returns whether [`begin_save`](Self::begin_save) would return anything.
    pub fn has_unsaved(&self) -> bool {
        self.is_ballot_unsaved || self.is_snapshot_unsaved || self.payloads.first_unsaved().is_some()
    }

    /// Returns what has changed since the last call. Call [`finish_save`](Self::finish_save) when it is synced
    /// to disk. If that fails, call this again and save the [whole log](Self::whole_log) instead.
    pub fn begin_save(&mut self, now: Moment) -> Save {
        self.advance(now);
        let ballot = self.ballot();
        let start = self.node.log().snapshot_position().index.get();
        self.durability.saving = Some((Extent { ballot, index: self.last().index }, self.now));
        Save {
            ballot: mem::take(&mut self.is_ballot_unsaved).then_some(ballot),
            snapshot: if mem::take(&mut self.is_snapshot_unsaved) { self.snapshot_at(start) } else { None },
            append: self.payloads.take_unsaved(self.node.log().entries()),
        }
    }

    /// Records that the last save is on disk.
    pub fn finish_save(&mut self, now: Moment) {
        self.advance(now);
        let Some((extent, started_at)) = self.durability.saving.take() else { return };
        if extent.ballot != self.durability.saved.ballot && !self.is_leader() {
            // The other voters get as much time for the election as if this disk had taken none.
            self.timer = self.timer + self.now.since(started_at);
        }
        self.durability.saved = extent;
        self.durability.provisional_reply = None;
    }

    /// Returns what the disk has to contain.
    pub fn whole_log(&self) -> SavedLog {
        let entries = self.node.log().entries();
        let start = entries.prev_position().index.get();
        let all = start + 1..=self.last().index;
        SavedLog {
            ballot: self.ballot(),
            snapshot: self.snapshot_at(start).unwrap_or_default(),
            entries: all.map_while(|index| self.payloads.entry(entries, index)).collect(),
        }
    }

    /// Returns what can be done without waiting for the disk. Its `save` is empty.
    pub fn ready(&mut self) -> Output {
        let mut send = Vec::new();
        for (to, message) in mem::take(&mut self.messages) {
            if self.is_backed_by_disk(to, &message) {
                send.push((to, message));
            } else if !self.is_obsolete(&message) {
                send.extend(self.provisional_reply(to, &message).map(|reply| (to, reply)));
                self.messages.retain(|(other, held)| *other != to || !replaces(&message, held));
                self.messages.push((to, message));
            }
        }
        Output {
            save: Save::default(),
            send,
            committed: self.payloads.take_committed(self.committed().index),
            snapshots: mem::take(&mut self.snapshots).into_iter().collect(),
        }
    }

    /// Returns everything that is to be done, for a caller that waits for its disk before it does the rest.
    pub fn output(&mut self) -> Output {
        let save = self.begin_save(self.now);
        self.finish_save(self.now);
        Output { save, ..self.ready() }
    }

    /// Returns the position of the last entry that is known to be committed.
    pub fn committed(&self) -> Position {
        let committed = self.committed_in_memory();
        if self.durability.committed_alone <= self.durability.saved.index {
            return committed;
        }
        let index = committed.index.min(self.durability.saved.index).max(self.payloads.returned());
        self.position_at(index).unwrap_or_default()
    }

    /// Other voters only confirm what a leader has saved, but the only voter commits as it appends. Such entries
    /// must wait for its disk, even if further voters are added meanwhile.
    pub(super) fn record_commits_made_alone(&mut self) {
        if is_majority(self.node.config(), |voter| voter == self.node.id()) {
            self.durability.committed_alone = self.node.commit_index().get();
        }
    }

    pub(super) fn is_ballot_saved(&self) -> bool {
        self.durability.saved.ballot == self.ballot()
    }

    fn ballot(&self) -> Ballot {
        Ballot { term: self.term(), vote: self.node.voted_for().map(VoterId::from) }
    }

    /// Returns the position of the entry at `index`, if the log contains it or begins after it.
    pub fn position_at(&self, index: u64) -> Option<Position> {
        let term = self.node.log().entries().get_term(LogIndex::new(index))?;
        Some(Position { term: term.get(), index })
    }

    /// Returns whether everything that a message promises would survive a crash.
    fn is_backed_by_disk(&self, to: VoterId, message: &VoterMessage) -> bool {
        let saved = self.durability.saved;
        let has_vote =
            |term, vote| saved.ballot.term > term || saved.ballot == Ballot { term, vote: Some(vote) };
        let has_entry =
            |last: Position| last.index <= saved.index && self.position_at(last.index) == Some(last);
        match message {
            VoterMessage::PreVoteCall { .. } | VoterMessage::PreVoteReply { .. } => true,
            VoterMessage::VoteCall { term, last } => has_vote(*term, self.id()) && has_entry(*last),
            VoterMessage::VoteReply { term, is_granted: true } => has_vote(*term, to),
            VoterMessage::VoteReply { term, is_granted: false } => saved.ballot.term >= *term,
            VoterMessage::AppendCall(call) => {
                has_vote(call.term, self.id()) && (call.entries.is_empty() || has_entry(call.last()))
            }
            VoterMessage::AppendReply { term, last, .. } => saved.ballot.term >= *term && has_entry(*last),
        }
    }

    /// Returns whether a message belongs to an earlier term, or names an entry that the log no longer has.
    fn is_obsolete(&self, message: &VoterMessage) -> bool {
        let last = match message {
            VoterMessage::VoteCall { last, .. } | VoterMessage::AppendReply { last, .. } => Some(*last),
            VoterMessage::AppendCall(call) => Some(call.last()),
            _ => None,
        };
        message.term().is_some_and(|term| term < self.term())
            || last.is_some_and(|last| self.position_at(last.index) != Some(last))
    }

    /// Returns a reply that confirms the round of one that has to wait, but only the saved entries. There is one
    /// for each round, because the leader responds by sending the other entries again.
    fn provisional_reply(&mut self, to: VoterId, waiting: &VoterMessage) -> Option<VoterMessage> {
        let VoterMessage::AppendReply { term, round, .. } = *waiting else { return None };
        let last = self.position_at(self.durability.saved.index)?;
        let reply = VoterMessage::AppendReply { term, round, last };
        let is_due =
            self.durability.provisional_reply < Some((term, round)) && self.is_backed_by_disk(to, &reply);
        is_due.then(|| {
            self.durability.provisional_reply = Some((term, round));
            reply
        })
    }
}

/// Returns whether a message makes an earlier one to the same voter needless.
fn replaces(new: &VoterMessage, held: &VoterMessage) -> bool {
    match (new, held) {
        (VoterMessage::AppendCall(new), VoterMessage::AppendCall(held)) => {
            new.previous == held.previous && new.entries.len() >= held.entries.len()
        }
        _ => mem::discriminant(new) == mem::discriminant(held),
    }
}
