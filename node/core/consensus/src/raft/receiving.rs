//! Handles messages of other voters. They are checked first, because `noraft` trusts its messages and
//! panics if they contradict the log.

use graticule_node_atomics::Moment;
use noraft::{LogEntries, LogIndex, LogPosition, Message, NodeId, Term};

use super::entry::positions;
use super::{AppendCall, Position, Replica, VoterId, VoterMessage};

impl Replica {
    /// Handles a message of another voter.
    ///
    /// The caller must have authenticated `from`. Beyond that, messages are not trusted: those that no
    /// correct voter sends are ignored.
    pub fn receive(&mut self, from: VoterId, message: VoterMessage, now: Moment) {
        self.advance(now);
        let sender = NodeId::from(from);
        // Calls can come from voters that this log does not mention yet, but replies cannot.
        let is_expected = !message.is_reply() || self.node.config().contains(sender);
        let is_possible = message.term().is_none_or(|term| self.is_possible_term(term));
        if sender == self.node.id() || !is_expected || !is_possible {
            return;
        }
        match message {
            VoterMessage::PreVoteCall { attempt, last } => self.receive_pre_vote_call(from, attempt, last),
            VoterMessage::PreVoteReply { attempt } => self.receive_support(sender, attempt),
            VoterMessage::VoteCall { term, last } => self.receive_vote_call(sender, Term::new(term), last),
            VoterMessage::VoteReply { term, is_granted } => self.receive_vote(sender, term, is_granted),
            VoterMessage::AppendCall(call) => self.receive_entries(sender, &call),
            VoterMessage::AppendReply { term, round, last } => {
                self.receive_append_reply(sender, Term::new(term), round, last);
            }
        }
    }

    fn receive_pre_vote_call(&mut self, from: VoterId, attempt: u64, last: Position) {
        // While a vote is being saved, the election that it belongs to can still succeed.
        if self.election.is_leader_silent(self.now)
            && self.is_ballot_saved()
            && last >= self.last_to_protect()
        {
            self.messages.push((from, VoterMessage::PreVoteReply { attempt }));
        }
    }

    fn receive_support(&mut self, from: NodeId, attempt: u64) {
        self.election.support(from, attempt);
        self.campaign_with_majority();
    }

    fn receive_vote_call(&mut self, from: NodeId, term: Term, last: Position) {
        // `noraft` only votes for a log that is not older than its own.
        let is_enough = last >= self.last_to_protect();
        let last_position = if is_enough { last.max(self.last()) } else { last }.into();
        if is_enough && term > self.node.current_term() {
            // With long round trips, late support would make this voter depose the one that it has just elected.
            self.election.end_pre_vote();
        }
        self.handle(&Message::RequestVoteCall { from, term, last_position });
    }

    fn receive_vote(&mut self, from: NodeId, term: u64, vote_granted: bool) {
        self.handle(&Message::RequestVoteReply { from, term: Term::new(term), vote_granted });
    }

    fn receive_append_reply(&mut self, from: NodeId, term: Term, round: u64, last: Position) {
        self.handle(&Message::AppendEntriesReply { from, term, last_position: last.into() });
        if self.is_leader() && term == self.node.current_term() {
            self.rounds.confirm(from, round);
            self.promote_learner();
        }
    }

    pub(super) fn handle(&mut self, message: &Message) {
        // The only error is a leader's log that contradicts a snapshot, which `acceptable_entries` excludes.
        let _ = self.node.handle_message(message);
        self.execute_actions(0);
    }

    /// Returns whether correct voters can have reached this term. Without a limit, a single message could
    /// use up all terms.
    fn is_possible_term(&self, term: u64) -> bool {
        (1..=TERM_MAX).contains(&term) && term.saturating_sub(self.term()) <= TERM_LEAD_MAX
    }

    fn receive_entries(&mut self, sender: NodeId, call: &AppendCall) {
        let Some(entries) = self.acceptable_entries(call) else { return };
        let term = Term::new(call.term);
        let commit_index = LogIndex::new(call.commit_index);
        // See `handle` for the error.
        let _ = self.node.handle_message(&Message::AppendEntriesCall {
            from: sender,
            term,
            commit_index,
            entries,
        });
        if let Some(appended) = &self.node.actions().append_log_entries {
            let known = appended.prev_position().index.get();
            let entries = &call.entries[(known - call.previous.index) as usize..];
            self.payloads.replace(known + 1, entries);
        }
        if term == self.node.current_term() && !self.is_leader() {
            self.election.record_leader(sender, term, self.now);
        }
        self.execute_actions(call.round);
    }

    /// Returns the positions of those entries of a call that are not known to be committed. Returns `None`
    /// if the call is impossible or contradicts a committed entry.
    fn acceptable_entries(&self, call: &AppendCall) -> Option<LogEntries> {
        let entries = positions(call.previous, &call.entries, call.term)?;
        let committed = LogPosition::from(self.committed_in_memory());
        if call.term < self.term() || entries.last_position().index < committed.index {
            // Nothing in this call is new, but it needs a reply.
            Some(LogEntries::new(committed))
        } else if entries.prev_position().index > committed.index {
            Some(entries)
        } else {
            entries.since(committed)
        }
    }
}

/// The maximum term that is accepted from a peer. Terms that are counted up from it cannot overflow.
const TERM_MAX: u64 = u64::MAX / 2;
/// How far the term of a peer can be ahead. An election per second would take a century for this.
const TERM_LEAD_MAX: u64 = 1 << 32;
