//! A queue of work in which everything gets its turn.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tokio::time::Instant;

/// A first-in, first-out queue of keys, which can also be postponed. It has each key at most once, so it is no longer
/// than the number of resources or tenants.
#[derive(Debug)]
pub(crate) struct Queue<K> {
    order: VecDeque<K>,
    waiting: BTreeSet<K>,
    postponed: BTreeMap<K, Instant>,
}

impl<K: Clone + Ord> Queue<K> {
    pub(crate) fn new() -> Self {
        Self { order: VecDeque::new(), waiting: BTreeSet::new(), postponed: BTreeMap::new() }
    }

    /// Adds a key at the end. One that is waiting keeps its place.
    pub(crate) fn push(&mut self, key: K) {
        self.postponed.remove(&key);
        if self.waiting.insert(key.clone()) {
            self.order.push_back(key);
        }
    }

    pub(crate) fn push_at(&mut self, key: K, time: Instant) {
        self.postponed.insert(key, time);
    }

    /// Adds the postponed keys whose time has come.
    pub(crate) fn advance(&mut self, now: Instant) {
        let due = self.postponed.iter().filter(|(_, time)| **time <= now).map(|(key, _)| key.clone());
        for key in due.collect::<Vec<_>>() {
            self.push(key);
        }
    }

    pub(crate) fn pop(&mut self) -> Option<K> {
        let key = self.order.pop_front()?;
        self.waiting.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_changes_constantly_neither_starves_nor_overtakes() {
        let mut queue = Queue::new();
        for key in ["busy", "quiet", "busy"] {
            queue.push(key);
        }
        assert_eq!(queue.pop(), Some("busy"));
        queue.push("busy");
        assert_eq!([queue.pop(), queue.pop(), queue.pop()], [Some("quiet"), Some("busy"), None]);
    }
}
