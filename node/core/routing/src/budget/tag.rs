//! Marks the key of a client's bucket with its budget, so that the table can be saved budget by budget.
//!
//! From the highest bit, a key has 23 bits for the budget, one that is set for an address, and 40 bits of
//! the client's hash. The lowest bits select the place in the table.

use std::collections::BTreeMap;

/// The hash of a budget's names and quota, whose highest bits begin the keys of its buckets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag(u64);

/// The prefixes of all keys that may be in the table, including those of removed budgets, each with its tag.
/// It is `None` if several tags have the prefix.
#[derive(Debug, Clone, Default)]
pub(super) struct TagOwners(BTreeMap<u64, Option<Tag>>);

impl Tag {
    pub(super) fn new(hash: u64) -> Self {
        Self(hash)
    }

    /// Returns the key of a client that has authenticated.
    #[inline]
    pub(super) fn key_of_name(self, hash: u64) -> u64 {
        self.prefix() | (hash & CLIENT_MASK)
    }

    /// Returns the key of a client that is counted by its address.
    #[inline]
    pub(super) fn key_of_address(self, hash: u64) -> u64 {
        self.key_of_name(hash) | ADDRESS_BIT
    }

    pub(super) fn prefix(self) -> u64 {
        prefix_of(self.0)
    }
}

impl TagOwners {
    /// Returns these owners and `tags`.
    pub(super) fn with(&self, tags: impl Iterator<Item = Tag>) -> Self {
        let mut owners = self.0.clone();
        for tag in tags {
            owners.entry(tag.prefix()).or_insert(Some(tag)).take_if(|owner| *owner != tag);
        }
        Self(owners)
    }

    /// Returns whether every key with the prefix of `tag` belongs to its budget.
    pub(super) fn is_unambiguous(&self, tag: Tag) -> bool {
        self.0.get(&tag.prefix()) == Some(&Some(tag))
    }

    /// Returns whether a budget has the prefix of `key`.
    pub(super) fn knows(&self, key: u64) -> bool {
        self.0.contains_key(&prefix_of(key))
    }
}

/// Returns the part of a key that identifies its budget.
pub(super) fn prefix_of(key: u64) -> u64 {
    key & !(ADDRESS_BIT | CLIENT_MASK)
}

pub(super) fn is_address(key: u64) -> bool {
    key & ADDRESS_BIT != 0
}

const ADDRESS_BIT: u64 = 1 << 40;
const CLIENT_MASK: u64 = ADDRESS_BIT - 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefix_that_a_removed_budget_had_is_ambiguous() {
        let [removed, colliding, other] = [1 << 50, (1 << 50) + 1, 1 << 51].map(Tag::new);
        let before = TagOwners::default().with([removed, other].into_iter());
        assert!(before.is_unambiguous(removed));
        let after = before.with([colliding, other].into_iter());
        assert_eq!([colliding, other].map(|tag| after.is_unambiguous(tag)), [false, true]);
    }
}
