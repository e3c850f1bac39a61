//! The purges of one tenant that entries or fetches may still be subject to.

use std::collections::BTreeMap;

use crate::purge::{Mark, Purge};

/// All numbers are from the sequence of the store. A purge affects the fetches that began before it.
#[derive(Debug, Default)]
pub(super) struct PurgeLog {
    /// The last purge of each mark.
    marks: BTreeMap<Mark, u64>,
    /// The last purge of everything.
    all: u64,
    last: u64,
    /// The last purge whose entries have been removed.
    swept: u64,
    /// The last purge that `marks` may lack.
    forgotten: u64,
}

impl PurgeLog {
    pub(super) fn add(&mut self, purge: &Purge, sequence: u64) {
        self.last = sequence;
        if let Purge::Marked(marks) = purge {
            self.marks.extend(marks.iter().map(|mark| (*mark, sequence)));
            if self.marks.len() > MARKS_MAX {
                self.forget_before(u64::MAX);
            }
            if self.marks.len() <= MARKS_MAX {
                return;
            }
        }
        self.all = sequence;
        self.marks = BTreeMap::new();
    }

    /// Like a purge of everything, but leaves [`bytes`](Self::bytes) as it is.
    pub(super) fn cover_all(&mut self, sequence: u64) {
        self.last = sequence;
        self.all = sequence;
    }

    /// Returns whether a stored entry is purged, given the beginning of its fetch.
    pub(super) fn covers(&self, marks: &[Mark], fetched: u64) -> bool {
        let is_purged = |mark| self.marks.get(mark).is_some_and(|purged| fetched < *purged);
        fetched < self.last && (fetched < self.all || marks.iter().any(is_purged))
    }

    /// Returns whether the response to a fetch may be stored.
    pub(super) fn admits(&self, marks: &[Mark], fetched: u64) -> bool {
        fetched >= self.forgotten && !self.covers(marks, fetched)
    }

    pub(super) fn last(&self) -> u64 {
        self.last
    }

    pub(super) fn needs_sweep(&self) -> bool {
        self.swept < self.last
    }

    pub(super) fn set_swept(&mut self, sequence: u64) {
        self.swept = sequence;
    }

    /// Forgets the purges that are swept, and that only fetches before `sequence` need.
    pub(super) fn forget_before(&mut self, sequence: u64) {
        let through = self.swept.min(sequence);
        if through > self.forgotten {
            self.forgotten = through;
            self.marks.retain(|_, purged| *purged > through);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.marks.len() * MARK_BYTES
    }
}

const MARKS_MAX: usize = 10_000;
const MARK_BYTES: usize = 32;
