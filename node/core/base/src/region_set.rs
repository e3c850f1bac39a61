//! The indexes of regions in the fleet document, and sets of them.

use std::fmt;

/// The position of a region in its `Fleet`, which lists them by name.
///
/// Only meaningful together with the policy it was taken from; a `Snapshot` keeps
/// both together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegionIndex(u8);

impl RegionIndex {
    /// Returns the index of the region at `position`; `None` if that is above the limit.
    #[inline]
    pub fn new(position: usize) -> Option<Self> {
        (position < RegionSet::REGIONS_MAX).then_some(Self(position as u8))
    }

    /// Returns the position in the fleet's list.
    #[inline]
    pub fn position(self) -> usize {
        usize::from(self.0)
    }
}

const WORDS: usize = RegionSet::REGIONS_MAX / 64;

/// A set of regions, stored as bits. Copies and all operations only take a few machine words.
#[derive(Clone, Copy, PartialEq, Eq, Default, Hash)]
pub struct RegionSet {
    words: [u64; WORDS],
}

impl RegionSet {
    /// Maximum number of regions in a fleet.
    pub const REGIONS_MAX: usize = 256;

    pub const EMPTY: Self = Self { words: [0; WORDS] };

    /// Adds a region.
    #[inline]
    pub fn insert(&mut self, region: RegionIndex) {
        self.words[region.position() / 64] |= 1 << (region.position() % 64);
    }

    pub fn remove(&mut self, region: RegionIndex) {
        self.words[region.position() / 64] &= !(1 << (region.position() % 64));
    }

    /// Returns whether the set contains `region`.
    #[inline]
    pub fn contains(&self, region: RegionIndex) -> bool {
        self.words[region.position() / 64] & (1 << (region.position() % 64)) != 0
    }

    /// Returns whether the set is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    /// Returns the number of regions in the set.
    #[inline]
    pub fn len(&self) -> usize {
        self.words.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Returns the regions that are in both sets.
    #[inline]
    pub fn intersection(self, other: Self) -> Self {
        self.zip(other, |a, b| a & b)
    }

    /// Returns the regions that are in either set.
    #[inline]
    pub fn union(self, other: Self) -> Self {
        self.zip(other, |a, b| a | b)
    }

    /// Returns the regions of this set that are not in `other`.
    #[inline]
    pub fn difference(self, other: Self) -> Self {
        self.zip(other, |a, b| a & !b)
    }

    /// Returns the regions in order.
    pub fn iter(self) -> impl Iterator<Item = RegionIndex> {
        self.words.into_iter().enumerate().flat_map(|(at, mut word)| {
            std::iter::from_fn(move || {
                let bit = word.trailing_zeros() as usize;
                (word != 0).then(|| {
                    word &= word - 1;
                    RegionIndex((at * 64 + bit) as u8)
                })
            })
        })
    }

    fn zip(self, other: Self, op: impl Fn(u64, u64) -> u64) -> Self {
        let mut words = self.words;
        words.iter_mut().zip(other.words).for_each(|(a, b)| *a = op(*a, b));
        Self { words }
    }
}

impl FromIterator<RegionIndex> for RegionSet {
    fn from_iter<I: IntoIterator<Item = RegionIndex>>(regions: I) -> Self {
        let mut set = Self::EMPTY;
        for region in regions {
            set.insert(region);
        }
        set
    }
}

impl fmt::Debug for RegionSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(RegionIndex::position)).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use proptest::prelude::*;

    fn positions() -> impl Strategy<Value = BTreeSet<usize>> {
        proptest::collection::btree_set(0..RegionSet::REGIONS_MAX, 0..40)
    }

    fn set(positions: &BTreeSet<usize>) -> RegionSet {
        positions.iter().filter_map(|position| RegionIndex::new(*position)).collect()
    }

    fn members(set: RegionSet) -> Vec<usize> {
        set.iter().map(RegionIndex::position).collect()
    }

    #[test]
    fn region_above_limit_has_no_index() {
        assert_eq!(RegionIndex::new(255).map(RegionIndex::position), Some(255));
        assert_eq!(RegionIndex::new(256), None);
    }

    #[test]
    fn regions_at_word_boundaries_are_members() {
        let ends = BTreeSet::from([0, 63, 64, 127, 128, 191, 192, 255]);
        assert_eq!(members(set(&ends)), ends.into_iter().collect::<Vec<_>>());
        assert_eq!(format!("{:?}", set(&BTreeSet::from([64, 3]))), "{3, 64}");
    }

    proptest! {
        #[test]
        fn set_contains_exactly_its_members_in_order(of in positions()) {
            let set = set(&of);
            prop_assert_eq!(members(set), of.iter().copied().collect::<Vec<_>>());
            prop_assert_eq!(set.len(), of.len());
            prop_assert_eq!(set.is_empty(), of.is_empty());
            for position in 0..RegionSet::REGIONS_MAX {
                let index = RegionIndex::new(position).unwrap();
                prop_assert_eq!(set.contains(index), of.contains(&position));
            }
        }

        #[test]
        fn set_operations_match_those_of_btree_set(a in positions(), b in positions()) {
            let of = |positions: Vec<&usize>| positions.into_iter().copied().collect::<Vec<_>>();
            prop_assert_eq!(members(set(&a).union(set(&b))), of(a.union(&b).collect()));
            prop_assert_eq!(members(set(&a).intersection(set(&b))), of(a.intersection(&b).collect()));
            prop_assert_eq!(members(set(&a).difference(set(&b))), of(a.difference(&b).collect()));
        }
    }
}
