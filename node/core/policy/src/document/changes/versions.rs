//! Pairs the entries of two versions by key.

use std::cmp::Ordering;

/// An entry that at least one of two versions has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Versions<V> {
    /// Only the later version has it.
    Added(V),
    /// Only the earlier version has it.
    Removed(V),
    /// Both versions have it, the earlier one first.
    Both(V, V),
}

impl<V: Copy> Versions<V> {
    /// Returns the entry of the earlier version.
    pub(super) fn before(self) -> Option<V> {
        match self {
            Self::Added(_) => None,
            Self::Removed(entry) | Self::Both(entry, _) => Some(entry),
        }
    }

    /// Returns the entry of the later version.
    pub(super) fn after(self) -> Option<V> {
        match self {
            Self::Removed(_) => None,
            Self::Added(entry) | Self::Both(_, entry) => Some(entry),
        }
    }
}

/// Pairs the entries of two versions, which must be ordered by key.
pub(super) fn paired<K: Ord, V>(
    before: impl IntoIterator<Item = (K, V)>,
    after: impl IntoIterator<Item = (K, V)>,
) -> impl Iterator<Item = (K, Versions<V>)> {
    let mut before = before.into_iter().peekable();
    let mut after = after.into_iter().peekable();
    std::iter::from_fn(move || {
        let order = match (before.peek(), after.peek()) {
            (Some((old, _)), Some((new, _))) => old.cmp(new),
            (Some(_), None) => Ordering::Less,
            (None, _) => Ordering::Greater,
        };
        match order {
            Ordering::Less => before.next().map(|(key, old)| (key, Versions::Removed(old))),
            Ordering::Greater => after.next().map(|(key, new)| (key, Versions::Added(new))),
            Ordering::Equal => {
                before.next().zip(after.next()).map(|((key, old), (_, new))| (key, Versions::Both(old, new)))
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_paired_by_key() {
        let found: Vec<_> = paired([(1, 'a'), (2, 'b'), (4, 'd')], [(2, 'B'), (3, 'C')]).collect();
        let expected = [
            (1, Versions::Removed('a')),
            (2, Versions::Both('b', 'B')),
            (3, Versions::Added('C')),
            (4, Versions::Removed('d')),
        ];
        assert_eq!(found, expected);
    }
}
