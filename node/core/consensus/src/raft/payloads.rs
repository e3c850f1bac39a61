//! The payloads of the log. `noraft` only knows their positions.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use noraft::{LogEntries, LogIndex};

use super::{LogEntry, VoterSet};

/// The payloads of all commands in the log, and which part of the log is neither saved nor returned yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Payloads {
    by_index: BTreeMap<u64, Bytes>,
    /// The last index of the log.
    last: u64,
    /// The first index at which the log on disk differs.
    unsaved: Option<u64>,
    /// The index up to which committed entries have been returned.
    returned: u64,
}

impl Payloads {
    /// Creates the payloads of a log that has been read from disk and begins after index `start`.
    pub(super) fn new(start: u64, entries: &[LogEntry]) -> Self {
        let mut payloads = Self { last: start + entries.len() as u64, returned: start, ..Self::default() };
        payloads.replace(start + 1, entries);
        payloads
    }

    /// Replaces all payloads from index `first` on by those of `entries`.
    pub(super) fn replace(&mut self, first: u64, entries: &[LogEntry]) {
        self.by_index.split_off(&first);
        for (index, entry) in (first..).zip(entries) {
            if let LogEntry::Command(payload) = entry {
                self.by_index.insert(index, payload.clone());
            }
        }
    }

    /// Records that all entries from index `first` on must be saved.
    pub(super) fn mark_unsaved(&mut self, first: u64) {
        self.unsaved = Some(self.unsaved.map_or(first, |unsaved| unsaved.min(first)));
    }

    /// Returns the first index whose entry has changed since the last save began.
    pub(super) fn first_unsaved(&self) -> Option<u64> {
        self.unsaved
    }

    /// Returns the commands after `index`.
    pub(super) fn after(&self, index: u64) -> Vec<(u64, Bytes)> {
        let later = self.by_index.range((Excluded(index), Unbounded));
        later.map(|(index, payload)| (*index, payload.clone())).collect()
    }

    /// Records the last index of the log after a call that may have removed entries.
    pub(super) fn set_last(&mut self, last: u64) {
        if last < self.last {
            self.by_index.split_off(&(last + 1));
            self.mark_unsaved(last + 1);
        }
        self.last = last;
    }

    /// Removes everything up to `index`, because a snapshot contains it.
    pub(super) fn remove_to(&mut self, index: u64) {
        self.by_index = self.by_index.split_off(&(index + 1));
        self.unsaved = self.unsaved.map(|unsaved| unsaved.max(index + 1));
        self.returned = self.returned.max(index);
    }

    /// Returns the entry at `index`, if the log `entries` contains it.
    pub(super) fn entry(&self, entries: &LogEntries, index: u64) -> Option<LogEntry> {
        Some(match entries.get_entry(LogIndex::new(index))? {
            noraft::LogEntry::Term(term) => LogEntry::Term(term.get()),
            noraft::LogEntry::ClusterConfig(config) => LogEntry::Voters(Box::new(VoterSet(config))),
            noraft::LogEntry::Command => LogEntry::Command(self.by_index.get(&index)?.clone()),
        })
    }

    /// Returns the last index whose payload has more than `bytes` together with all later ones, or 0.
    pub(super) fn last_beyond(&self, bytes: usize) -> u64 {
        let mut total = 0;
        let beyond = self.by_index.iter().rev().find(|(_, payload)| {
            total += payload.len();
            total > bytes
        });
        beyond.map_or(0, |(index, _)| *index)
    }

    /// Returns the index up to which committed entries have been returned.
    pub(super) fn returned(&self) -> u64 {
        self.returned
    }

    /// Returns the committed commands that have not been returned yet.
    pub(super) fn take_committed(&mut self, commit_index: u64) -> Vec<(u64, Bytes)> {
        let range = (Excluded(self.returned), Included(commit_index));
        self.returned = commit_index;
        self.by_index.range(range).map(|(index, payload)| (*index, payload.clone())).collect()
    }

    /// Returns the first index at which the log on disk differs, and everything from there on.
    pub(super) fn take_unsaved(&mut self, entries: &LogEntries) -> Option<(u64, Vec<LogEntry>)> {
        let first = self.unsaved.take()?;
        Some((first, (first..=self.last).map_while(|index| self.entry(entries, index)).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_beyond_counts_from_the_end() {
        let entries = [3, 5, 4].map(|length| LogEntry::Command(Bytes::from(vec![0; length])));
        let payloads = Payloads::new(7, &entries);
        assert_eq!([0, 4, 9, 12].map(|bytes| payloads.last_beyond(bytes)), [10, 9, 8, 0]);
    }
}
