//! The purges of one tenant that entries or fetches may still be subject to.

use std::collections::BTreeMap;

use crate::purge::{Mark, Marks, Purge, Shape, Wildcard};

/// All numbers are from the sequence of the store. A purge affects the fetches that began before it.
#[derive(Debug, Default)]
pub(super) struct PurgeLog {
    /// The last purge of each mark.
    marks: BTreeMap<Mark, u64>,
    /// The last purge with each shape of the wildcards among them.
    shapes: BTreeMap<Shape, u64>,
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
        let is_kept = match purge {
            Purge::All => false,
            Purge::Marked(marks) => self.keep(marks, &[], sequence),
            Purge::WithWildcards(marks, wildcards) => self.keep(marks, wildcards, sequence),
        };
        if !is_kept {
            self.all = sequence;
            self.marks = BTreeMap::new();
            self.shapes = BTreeMap::new();
        }
    }

    /// Returns `false` if there are too many.
    fn keep(&mut self, marks: &[Mark], wildcards: &[Wildcard], sequence: u64) -> bool {
        let all = marks.iter().chain(wildcards.iter().map(|Wildcard(mark)| mark));
        self.marks.extend(all.map(|mark| (*mark, sequence)));
        self.shapes.extend(wildcards.iter().map(|wildcard| (wildcard.shape(), sequence)));
        let fits = |log: &Self| log.marks.len() <= MARKS_MAX && log.shapes.len() <= SHAPES_MAX;
        if !fits(self) {
            self.forget_before(u64::MAX);
        }
        fits(self)
    }

    /// Like a purge of everything, but leaves [`bytes`](Self::bytes) as it is.
    pub(super) fn cover_all(&mut self, sequence: u64) {
        self.last = sequence;
        self.all = sequence;
    }

    /// Returns whether a stored entry is purged, given the beginning of its fetch.
    #[inline]
    pub(super) fn covers(&self, marks: &Marks, fetched: u64) -> bool {
        fetched < self.last && (fetched < self.all || self.names(marks, fetched))
    }

    fn names(&self, marks: &Marks, fetched: u64) -> bool {
        let is_purged = |mark: &Mark| self.marks.get(mark).is_some_and(|purged| fetched < *purged);
        marks.hashes().iter().any(is_purged)
            || self.shapes.keys().any(|shape| marks.wildcards(*shape).any(|Wildcard(mark)| is_purged(&mark)))
    }

    /// Returns the effort of comparing the wildcards with an entry, in that of freeing a piece of a body.
    pub(super) fn effort(&self, marks: &Marks) -> usize {
        self.shapes.len() * marks.text().len() / 64
    }

    /// Returns whether the response to a fetch may be stored.
    pub(super) fn admits(&self, marks: &Marks, fetched: u64) -> bool {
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
            self.shapes.retain(|_, purged| *purged > through);
        }
    }

    pub(super) fn bytes(&self) -> usize {
        (self.marks.len() + self.shapes.len()) * MARK_BYTES
    }
}

const MARKS_MAX: usize = 10_000;
/// Each costs a hash for the URL or for every tag of an entry.
const SHAPES_MAX: usize = 128;
const MARK_BYTES: usize = 32;
