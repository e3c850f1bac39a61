//! Decides from the tests of peers whether this node is dial-only, which means that others cannot dial it.

use std::collections::VecDeque;

use graticule_gossip_core::{NodeName, RegionName};

/// What becomes of the datagrams that a peer sends to this node's announced address without having been asked from there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Inbound {
    /// They arrive.
    Open,
    /// They are dropped, although the peer sees this node at that address. The firewall may be that of either node.
    Filtered,
    /// They are dropped, and the peer sees this node at another address.
    Translated,
}

/// The latest results of a few peers.
#[derive(Debug)]
pub struct Reachability {
    here: RegionName,
    results: VecDeque<(NodeName, RegionName, Inbound)>,
}

impl Reachability {
    /// Begins without results, for a node in the region `here`.
    pub fn new(here: RegionName) -> Self {
        Self { here, results: VecDeque::new() }
    }

    /// Returns whether a new peer should be asked at once.
    pub fn wants(&self, node: &NodeName) -> bool {
        self.results.len() < RESULTS_MAX && self.results.iter().all(|(known, ..)| known != node)
    }

    /// Adds the result of a peer, and removes those of the peers that could no longer be asked. So a node that is cut off
    /// from all peers keeps its state.
    pub fn record(
        &mut self,
        node: NodeName,
        region: RegionName,
        inbound: Inbound,
        can_be_asked: impl Fn(&NodeName) -> bool,
    ) {
        self.results.retain(|(known, ..)| *known != node && can_be_asked(known));
        self.results.truncate(RESULTS_MAX - 1);
        self.results.push_front((node, region, inbound));
    }

    /// Neighbours behind the same NAT or firewall reach this node, so their results prove nothing. But one peer that may not
    /// send must not make all others dial-only.
    pub fn is_dial_only(&self) -> bool {
        let has = |wanted| self.results.iter().any(|(.., inbound)| *inbound == wanted);
        let is_open_to_others =
            self.results.iter().any(|(_, region, inbound)| *region != self.here && *inbound == Inbound::Open);
        has(Inbound::Translated) || has(Inbound::Filtered) && !is_open_to_others
    }
}

const RESULTS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::Inbound::{Filtered, Open, Translated};
    use super::*;

    /// The region of a node is the beginning of its name, and `eu-9` has gone.
    fn is_dial_only(results: &[(&str, Inbound)]) -> bool {
        let mut reachability = Reachability::new("eu".parse().unwrap());
        for (node, inbound) in results {
            let (name, region) = (node.parse().unwrap(), node[..2].parse().unwrap());
            reachability.record(name, region, *inbound, |node| node.as_str() != "eu-9");
        }
        reachability.is_dial_only()
    }

    #[test]
    fn node_behind_nat_is_dial_only_even_if_nodes_of_its_network_reach_it() {
        assert!(!is_dial_only(&[]));
        assert!(is_dial_only(&[("us-1", Translated), ("eu-2", Open), ("ap-1", Open)]));
    }

    #[test]
    fn firewall_makes_a_node_dial_only_unless_another_region_passes() {
        assert!(is_dial_only(&[("us-1", Filtered), ("eu-2", Open)]));
        assert!(!is_dial_only(&[("ap-1", Open), ("us-1", Filtered)]));
    }

    #[test]
    fn result_ends_with_the_next_one_of_its_peer_or_with_that_peer() {
        assert!(!is_dial_only(&[("us-1", Translated), ("us-1", Open)]));
        assert!(is_dial_only(&[("eu-9", Translated)]));
        assert!(!is_dial_only(&[("eu-9", Translated), ("us-1", Open)]));
    }
}
