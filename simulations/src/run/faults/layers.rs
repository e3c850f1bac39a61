//! Determines the effective value where several faults have replaced the same thing: the latest active
//! fault wins.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use crate::scenario::{GeoFault, Rules};

/// The values that active faults have set for each key, by fault number. Later faults have higher
/// numbers.
pub(super) struct Layers<K, V>(RefCell<BTreeMap<K, BTreeMap<u64, V>>>);

/// The effect of the end of a fault on a value.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Uncovered<V> {
    /// The value does not change, because a later fault overrides it or it has been reset.
    Nothing,
    /// The value of an earlier fault becomes effective.
    Older(V),
    /// The original value becomes effective.
    Bottom,
}

impl<K, V> Default for Layers<K, V> {
    fn default() -> Self {
        Self(RefCell::default())
    }
}

impl<K: Ord + Clone, V: Clone> Layers<K, V> {
    /// Sets the value for a key when a fault starts.
    pub(super) fn cover(&self, key: &K, fault: u64, with: V) {
        self.0.borrow_mut().entry(key.clone()).or_default().insert(fault, with);
    }

    /// Removes the value of a fault that ends.
    pub(super) fn uncover(&self, key: &K, fault: u64) -> Uncovered<V> {
        let mut all = self.0.borrow_mut();
        let Some(layers) = all.get_mut(key) else { return Uncovered::Nothing };
        let was_on_top = layers.last_key_value().is_some_and(|(top, _)| *top == fault);
        layers.remove(&fault);
        match layers.last_key_value() {
            _ if !was_on_top => Uncovered::Nothing,
            Some((_, older)) => Uncovered::Older(older.clone()),
            None => Uncovered::Bottom,
        }
    }

    /// Removes the values of all faults for a key.
    pub(super) fn clear(&self, key: &K) {
        self.0.borrow_mut().remove(key);
    }
}

/// Everything that faults replace.
#[derive(Default)]
pub(super) struct Replaced {
    /// Clock drift of the nodes in parts per million.
    pub(super) clocks: Layers<String, i32>,
    /// The nodes to whose addresses the nodes' names resolve.
    pub(super) names: Layers<String, Vec<String>>,
    /// The nodes' geo databases.
    pub(super) geo: Layers<String, GeoFault>,
    /// The nodes' tenant documents, by node and tenant.
    pub(super) documents: Layers<(String, String), Rules>,
    /// The cordoned nodes.
    pub(super) cordons: Layers<String, ()>,
    /// The percentages of dials, by region and tenant.
    pub(super) dials: Layers<(String, Option<String>), u8>,
    published: Cell<u64>,
}

impl Replaced {
    /// Returns the version of the next document, which is higher than all earlier ones, as an operator's
    /// would be.
    pub(super) fn next_version(&self) -> u64 {
        self.published.set(self.published.get() + 1);
        FIRST_VERSION + self.published.get()
    }
}

/// The version of the documents that nodes have when they start.
const FIRST_VERSION: u64 = 1;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_active_fault_wins_in_any_order_of_ends() {
        let layers = Layers::default();
        for (fault, value) in [(1, "a"), (2, "b"), (3, "c")] {
            layers.cover(&"n", fault, value);
        }
        assert_eq!(layers.uncover(&"n", 2), Uncovered::Nothing);
        assert_eq!(layers.uncover(&"n", 3), Uncovered::Older("a"));
        assert_eq!(layers.uncover(&"n", 1), Uncovered::Bottom);
        assert_eq!(layers.uncover(&"n", 1), Uncovered::Nothing);
    }

    #[test]
    fn a_reset_value_is_not_restored_again() {
        let layers = Layers::default();
        layers.cover(&"n", 1, "a");
        layers.clear(&"n");
        assert_eq!(layers.uncover(&"n", 1), Uncovered::Nothing);
    }

    #[test]
    fn every_version_is_higher_than_earlier_ones() {
        let replaced = Replaced::default();
        let versions = [(); 3].map(|()| replaced.next_version());
        assert!(FIRST_VERSION < versions[0] && versions.is_sorted() && versions[0] < versions[2]);
    }
}
