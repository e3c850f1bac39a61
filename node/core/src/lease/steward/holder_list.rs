//! Keeps the list of holders in the log up to date (rule 7), with one entry in flight at a time.

use std::collections::BTreeSet;

use graticule_gossip_core::NodeName;

use crate::Moment;
use crate::history::Entry;
use crate::history::replica::Replica;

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

    /// Returns whether the next steward will wait for `node`, whatever becomes of the proposed entry.
    pub(super) fn contains(&self, node: &NodeName) -> bool {
        self.committed.contains(node) && self.proposed.as_ref().is_none_or(|(_, nodes)| nodes.contains(node))
    }

    /// Proposes `wanted`, which is sorted, if the log has other holders.
    pub(super) fn update<'n>(
        &mut self,
        wanted: impl Iterator<Item = &'n NodeName> + Clone,
        replica: &mut Replica,
        now: Moment,
    ) {
        if let Some((_, nodes)) = self.proposed.take_if(|(index, _)| *index <= replica.committed().index) {
            self.committed = nodes;
        }
        if self.proposed.is_none() && wanted.clone().ne(&self.committed) {
            let nodes: BTreeSet<_> = wanted.cloned().collect();
            let entry = Entry::Holders(nodes.iter().cloned().collect());
            let position = replica.propose(entry.encode().into(), now).ok();
            self.proposed = position.map(|position| (position.index, nodes));
        }
    }
}
