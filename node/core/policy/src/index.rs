//! Finds the routes, content rules or budgets that a request may match, without visiting the others.
//!
//! Each item is filed under the rarest of its [keys](Key), and a request looks up the keys that it has. That yields
//! *candidates*, in the order of the list. They include every match, and the caller tests each with its own condition. So
//! the index decides nothing, and a collision of hashes costs only time.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

mod key;
mod table;

pub(crate) use key::{Key, Kind};
pub(crate) use table::Search;
use table::{Positions, Table};

/// An immutable list with its index. Clones share both, and an empty list allocates nothing.
#[derive(Clone)]
pub struct Indexed<T: Keyed>(Option<Arc<List<T>>>);

/// An item of an [`Indexed`] list.
pub trait Keyed: Sized {
    /// What requests need to know about the whole list.
    type Summary;

    /// Testing so few items takes no longer than a search.
    const UNINDEXED_MAX: usize = 4;

    /// Returns keys that every request which matches the item has. Without any, the item is always a candidate.
    fn keys(&self) -> Vec<Key>;

    fn summarize(all: &[Self]) -> Self::Summary;
}

struct List<T: Keyed> {
    items: Box<[T]>,
    summary: T::Summary,
    table: Option<Box<Table>>,
}

/// Items of a list with their positions, in order.
#[derive(Clone)]
pub(crate) struct Candidates<'l, T> {
    items: &'l [T],
    /// `None` for all items.
    positions: Option<Positions>,
    next: usize,
}

impl<T: Keyed> Indexed<T> {
    /// Returns the candidates for the keys that `look_up` adds. It must add all kinds that the items have.
    #[inline]
    pub(crate) fn candidates(&self, look_up: impl FnOnce(&mut Search<'_>)) -> Candidates<'_, T> {
        let Some(list) = self.0.as_deref() else {
            return Candidates { items: &[], positions: None, next: 0 };
        };
        let positions = list.table.as_deref().map(|table| table.search(look_up));
        Candidates { items: &list.items, positions, next: 0 }
    }

    /// Returns `None` for an empty list.
    #[inline]
    pub(crate) fn summary(&self) -> Option<&T::Summary> {
        Some(&self.0.as_deref()?.summary)
    }
}

impl<T: Keyed> FromIterator<T> for Indexed<T> {
    fn from_iter<I: IntoIterator<Item = T>>(items: I) -> Self {
        let items: Box<[T]> = items.into_iter().collect();
        if items.is_empty() {
            return Self(None);
        }
        let keys: Vec<_> = items.iter().map(T::keys).collect();
        // Without an index, each of these would parse the cookies or the query again.
        let parsing = keys.iter().flatten().filter(|key| matches!(key.kind, Kind::Cookie | Kind::Query));
        let table =
            (items.len() > T::UNINDEXED_MAX || parsing.count() > 1).then(|| Box::new(Table::new(&keys)));
        Self(Some(Arc::new(List { summary: T::summarize(&items), items, table })))
    }
}

impl<T: Keyed> Deref for Indexed<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        match &self.0 {
            Some(list) => &list.items,
            None => &[],
        }
    }
}

impl<T: Keyed> Default for Indexed<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T: Keyed + PartialEq> PartialEq for Indexed<T> {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq::<[T]>(&raw const **self, &raw const **other) || **self == **other
    }
}

impl<T: Keyed + fmt::Debug> fmt::Debug for Indexed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl<'l, T> Iterator for Candidates<'l, T> {
    type Item = (usize, &'l T);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let at = match &self.positions {
            Some(positions) => *positions.get(self.next)? as usize,
            None => self.next,
        };
        self.next += 1;
        Some((at, self.items.get(at)?))
    }
}

/// Content rules compare only one spelling of a path, so more of them are tested in the time of a search.
pub(crate) const UNINDEXED_RULES_MAX: usize = 16;

#[cfg(test)]
pub(crate) mod tests;
