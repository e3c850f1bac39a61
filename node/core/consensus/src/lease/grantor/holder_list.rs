//! Keeps the list of holders in the log up to date (rule 7), with one entry in flight at a time.

use std::collections::BTreeSet;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use crate::history::Entry;
use crate::raft::Replica;

/// The holders in the log of one term's leader.
#[derive(Debug)]
pub(super) struct HolderList {
    committed: BTreeSet<NodeName>,
    /// The index and the content of an entry that is not committed yet.
    proposed: Option<(u64, BTreeSet<NodeName>)>,
}

impl HolderList {
    pub(super) fn new(committed: &[NodeName]) -> Self {
        Self { committed: committed.iter().cloned().collect(), proposed: None }
    }

    /// Returns whether the next leader will wait for `node`, whatever becomes of the proposed entry.
    pub(super) fn contains(&self, node: &NodeName) -> bool {
        self.committed.contains(node) && self.proposed.as_ref().is_none_or(|(_, nodes)| nodes.contains(node))
    }

    /// Proposes `holders`, which is sorted, if the log has other holders.
    pub(super) fn update<'n>(
        &mut self,
        holders: impl Iterator<Item = &'n NodeName> + Clone,
        replica: &mut Replica,
        now: Moment,
    ) {
        if let Some((_, nodes)) = self.proposed.take_if(|(index, _)| *index <= replica.committed().index) {
            self.committed = nodes;
        }
        if self.proposed.is_none() && holders.clone().ne(&self.committed) {
            let nodes: BTreeSet<_> = holders.cloned().collect();
            let entry = Entry::Holders(nodes.iter().cloned().collect());
            let position = replica.propose(entry.encode().into(), now).ok();
            self.proposed = position.map(|position| (position.index, nodes));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lease::testing::{at, committed, follower, leader, node};

    #[test]
    fn unchanged_holders_add_no_entry() {
        let mut replica = leader();
        let mut list = HolderList::new(&[node("b"), node("a")]);
        list.update([node("a"), node("b")].iter(), &mut replica, at(0));
        assert_eq!(committed(&mut replica), []);
    }

    #[test]
    fn node_counts_only_while_both_the_log_and_the_proposed_entry_list_it() {
        let mut replica = leader();
        let all = ["leaving", "new", "staying"].map(node);
        let holders = ["new", "staying"].map(node);
        let mut list = HolderList::new(&["leaving", "staying"].map(node));
        list.update(holders.iter(), &mut replica, at(0));
        assert_eq!(all.each_ref().map(|node| list.contains(node)), [false, false, true]);
        assert_eq!(committed(&mut replica), [Entry::Holders(holders.to_vec())]);
        list.update(holders.iter(), &mut replica, at(1));
        assert_eq!(all.each_ref().map(|node| list.contains(node)), [false, true, true]);
    }

    #[test]
    fn no_entry_is_proposed_while_another_is_in_flight() {
        let mut replica = leader();
        let in_flight = Some((replica.committed().index + 1, [node("a")].into()));
        let mut list = HolderList { committed: BTreeSet::new(), proposed: in_flight };
        list.update([node("a"), node("b")].iter(), &mut replica, at(0));
        assert_eq!(committed(&mut replica), []);
        assert!(!list.contains(&node("a")));
    }

    #[test]
    fn refused_proposal_changes_nothing() {
        let mut replica = follower();
        let mut list = HolderList::new(&[node("a")]);
        for millis in 0..2 {
            list.update([node("b")].iter(), &mut replica, at(millis));
            assert!(list.contains(&node("a")) && !list.contains(&node("b")));
        }
    }
}
