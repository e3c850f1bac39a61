//! Translates what `noraft` wants to be done into messages with payloads.

use std::time::Duration;

use graticule_node_atomics::Moment;
use noraft::{Action, LogEntries, Message, NodeId};

use super::message::{MESSAGE_ENTRIES_MAX, MESSAGE_PAYLOAD_BYTES};
use super::{AppendCall, HEARTBEAT_INTERVAL, LogEntry, Replica, VoterMessage};

/// Entries that are on the way to a voter: those after index `from` up to `to`.
///
/// `noraft` sends them again with every reply that does not confirm them. On a slow connection, this would
/// delay large entries further. Each repetition also gets a reply, so while the log grows, repetitions would pile up.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flight {
    from: u64,
    to: u64,
    /// When they are considered lost.
    until: Moment,
}

impl Flight {
    /// Returns whether the entries after index `previous` are neither on the way nor useless until those on
    /// the way have arrived.
    fn admits(self, previous: u64, now: Moment) -> bool {
        now >= self.until || previous < self.from || previous == self.to
    }

    /// Returns whether the entry after index `previous` is on the way.
    fn contains_next(self, previous: u64, now: Moment) -> bool {
        now < self.until && (self.from..self.to).contains(&previous)
    }
}

impl Replica {
    /// Executes the actions that `noraft` has requested. This must follow each of its calls. Replies to
    /// append calls contain `round`.
    pub(super) fn execute_actions(&mut self, round: u64) {
        self.payloads.set_last(self.node.log().last_position().index.get());
        self.follow_leadership();
        self.record_commits_made_alone();
        for action in std::mem::take(self.node.actions_mut()) {
            match action {
                Action::SetElectionTimeout => self.reset_timer(),
                Action::SaveCurrentTerm | Action::SaveVotedFor => self.is_ballot_unsaved = true,
                Action::AppendLogEntries(entries) => self.payloads.mark_unsaved(first_index(&entries)),
                Action::BroadcastMessage(message) => self.broadcast(&message, round),
                Action::SendMessage(to, message) => self.respond(to, &message, round),
                Action::InstallSnapshot(to) => drop(self.snapshots.insert(to.into())),
            }
        }
        if let Some(first) = self.payloads.first_unsaved() {
            self.durability.limit(first - 1);
        }
    }

    /// Records that this voter leads. What has been on the way since an earlier leadership does not count.
    fn follow_leadership(&mut self) {
        let id = self.node.id();
        let term = self.node.current_term();
        if self.node.role().is_leader() {
            if self.election.leader(term) != Some(id) {
                self.flights.clear();
                self.repetitions.clear();
            }
            self.election.record_leader(id, term, self.now);
        }
    }

    /// Sends the response to a message, unless it repeats entries that are on the way.
    fn respond(&mut self, to: NodeId, message: &Message, round: u64) {
        let entries = match message {
            Message::AppendEntriesCall { entries, .. } if !entries.is_empty() => entries,
            _ => return self.send(to, message, round),
        };
        let from = entries.prev_position().index.get();
        let is_repeated = self.repetitions.get(&to).is_some_and(|last| last.contains_next(from, self.now));
        if is_repeated || !self.admits(to, entries) {
            return;
        }
        self.send(to, message, round);
        // The message may have had no room for all entries.
        if let Some((_, VoterMessage::AppendCall(call))) = self.messages.last() {
            let until = self.now + HEARTBEAT_INTERVAL;
            self.repetitions.insert(to, Flight { from, to: call.last().index, until });
        }
    }

    fn admits(&self, to: NodeId, entries: &LogEntries) -> bool {
        let previous = entries.prev_position().index.get();
        self.flights.get(&to).is_none_or(|flight| flight.admits(previous, self.now))
    }

    fn broadcast(&mut self, message: &Message, round: u64) {
        let peers: Vec<_> = self.node.peers().collect();
        for peer in peers {
            self.send(peer, message, round);
        }
    }

    fn send(&mut self, to: NodeId, message: &Message, round: u64) {
        let message = match message {
            Message::RequestVoteCall { term, last_position, .. } => {
                VoterMessage::VoteCall { term: term.get(), last: (*last_position).into() }
            }
            Message::RequestVoteReply { term, vote_granted, .. } => {
                VoterMessage::VoteReply { term: term.get(), is_granted: *vote_granted }
            }
            Message::AppendEntriesCall { term, commit_index, entries, .. } => {
                let sent = self.entries_to_send(to, entries);
                VoterMessage::AppendCall(AppendCall {
                    term: term.get(),
                    round: self.rounds.number(),
                    commit_index: commit_index.get(),
                    previous: entries.prev_position().into(),
                    entries: sent,
                })
            }
            Message::AppendEntriesReply { term, last_position, .. } => {
                VoterMessage::AppendReply { term: term.get(), round, last: (*last_position).into() }
            }
        };
        self.messages.push((to.into(), message));
    }

    /// Returns those of `entries` that fit into a message to `to`, or none if they should not be sent now.
    fn entries_to_send(&mut self, to: NodeId, entries: &LogEntries) -> Vec<LogEntry> {
        if !self.admits(to, entries) {
            return Vec::new();
        }
        let previous = entries.prev_position().index.get();
        let mut sent = Vec::new();
        let mut bytes = 0;
        for index in previous + 1..=entries.last_position().index.get() {
            if bytes >= MESSAGE_PAYLOAD_BYTES || sent.len() == MESSAGE_ENTRIES_MAX {
                break;
            }
            let Some(entry) = self.payloads.entry(self.node.log().entries(), index) else { break };
            bytes += entry.payload_len();
            sent.push(entry);
        }
        if bytes >= FLIGHT_BYTES_MIN {
            let to_index = previous + sent.len() as u64;
            let until = self.now + FLIGHT_TIME + FLIGHT_TIME_PER_MIB * (bytes >> 20) as u32;
            let flight =
                self.flights.get(&to).filter(|flight| self.now < flight.until && flight.to == previous);
            let flight = flight.copied().unwrap_or(Flight { from: previous, to: previous, until });
            self.flights.insert(to, Flight { to: to_index, ..flight });
        }
        sent
    }
}

/// Returns the index of the first of `entries`.
fn first_index(entries: &LogEntries) -> u64 {
    entries.prev_position().index.get() + 1
}

/// The minimum size of the payloads in a message whose repetition is delayed.
const FLIGHT_BYTES_MIN: usize = 64 << 10;
/// Entries are considered lost after this time, plus the time for their size.
const FLIGHT_TIME: Duration = Duration::from_secs(1);
/// The additional time for each MiB.
const FLIGHT_TIME_PER_MIB: Duration = Duration::from_secs(1);
