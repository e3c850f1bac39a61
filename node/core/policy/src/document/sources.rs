//! The documents of tenants and plans, which are read only when they are needed.

use std::borrow::Cow;

use graticule_node_reader::source::Source;

/// A list of the documents of tenants and plans. Those in a directory `plans` are plans.
pub trait Sources {
    /// Returns the number of documents.
    fn count(&self) -> usize;

    /// Returns the [name](Source::name) of the document at a position.
    fn name(&self, at: usize) -> Cow<'_, str>;

    /// Returns a number that changes with the document, if one is known.
    fn stamp(&self, at: usize) -> Option<u64>;

    /// Returns whether a document that had the same stamp at the last load need not be read again.
    fn trusts_stamps(&self) -> bool;

    fn read(&self, at: usize) -> Cow<'_, Source>;
}

impl Sources for &[Source] {
    fn count(&self) -> usize {
        self.len()
    }

    fn name(&self, at: usize) -> Cow<'_, str> {
        Cow::Borrowed(&self[at].name)
    }

    fn stamp(&self, _: usize) -> Option<u64> {
        None
    }

    fn trusts_stamps(&self) -> bool {
        false
    }

    fn read(&self, at: usize) -> Cow<'_, Source> {
        Cow::Borrowed(&self[at])
    }
}
