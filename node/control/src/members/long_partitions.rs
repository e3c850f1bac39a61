//! Detects the end of a network partition that lasted so long that gossip forgot the nodes on its other side. Nodes that
//! started there may never have known this one, and so sent it no cache purges. The same holds if this node started during a
//! partition. In both cases, `MemberStore` empties the cache.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_gossip_core::{Generation, MemberState, NODES_MAX, NodeName, View};

#[derive(Debug, Default)]
pub(super) struct LongPartitions {
    before: Arc<View>,
    dead: BTreeMap<NodeName, Generation>,
}

impl LongPartitions {
    /// Returns whether the next view of gossip is the first with a live node that has started before the node `own`.
    pub(super) fn meets_older_node(&self, gossip: &View, own: &NodeName) -> bool {
        let own = gossip.member(own).map(|own| own.announcement.generation);
        gossip.live().any(|live| Some(live.generation) < own && self.before.member(&live.node).is_none())
    }

    /// Takes the next view of gossip. Returns whether a node that it had dropped is back without having restarted.
    pub(super) fn has_ended(&mut self, gossip: Arc<View>) -> bool {
        let mut has_returned = false;
        for (name, member) in &gossip.members {
            let generation = member.announcement.generation;
            has_returned |= self.dead.remove(name) == Some(generation) && self.before.member(name).is_none();
            if member.state() == MemberState::Dead && self.dead.len() < NODES_MAX {
                self.dead.insert(name.clone(), generation);
            }
        }
        self.before = gossip;
        has_returned
    }
}

#[cfg(test)]
mod tests {
    use graticule_gossip_core::{Announcement, Member, MeshAddress};

    use super::*;

    fn view(generation: u64, alive: bool) -> Arc<View> {
        let mesh = MeshAddress { base: ([192, 0, 2, 1], 4400).into(), workers: 1 };
        let announcement =
            Announcement::new("eu-1".parse().unwrap(), "eu".parse().unwrap(), Generation(generation), mesh);
        Arc::new(View { members: [(announcement.node.clone(), Member { announcement, alive })].into() })
    }

    #[test]
    fn only_the_first_contact_with_an_older_node_counts() {
        let own: NodeName = "us-1".parse().unwrap();
        let with_own = |generation| {
            let mut gossip = View::clone(&view(generation, true));
            let mut member = view(5, true).members.values().next().unwrap().clone();
            member.announcement.node = own.clone();
            gossip.members.insert(own.clone(), member);
            Arc::new(gossip)
        };
        let mut partitions = LongPartitions::default();
        assert!(!partitions.meets_older_node(&with_own(6), &own));
        assert!(partitions.meets_older_node(&with_own(4), &own));
        partitions.has_ended(with_own(4));
        assert!(!partitions.meets_older_node(&with_own(4), &own));
    }

    #[test]
    fn neither_a_restart_nor_a_short_partition_counts() {
        for (between, generation, has_ended) in
            [(Arc::default(), 1, true), (Arc::default(), 2, false), (view(1, false), 1, false)]
        {
            let mut partitions = LongPartitions::default();
            assert!(!partitions.has_ended(view(1, false)) && !partitions.has_ended(between));
            assert_eq!(partitions.has_ended(view(generation, true)), has_ended);
        }
    }
}
