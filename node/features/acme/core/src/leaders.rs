//! Selects the node that orders for each region, and the region for each host, by rendezvous hashing.
//!
//! A region's *leader* is the one node in it that orders certificates, and has nothing to do with Raft. A host's *orderer* is the
//! leader of the region that is selected for the host.

use std::collections::BTreeMap;

use graticule_gossip_core::{Announcement, NodeName, RegionName};

use crate::hosts::Host;
use crate::stable_hash;

/// The ACME leader of each region that has one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Leaders(BTreeMap<RegionName, Leader>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Leader {
    node: NodeName,
    region_hash: u64,
}

/// Returns the leaders among these live nodes.
pub fn regional_leaders<'a>(nodes: impl Iterator<Item = &'a Announcement>) -> Leaders {
    let mut able: Vec<_> = nodes.filter(|node| node.orders_certificates && !node.draining).collect();
    // The last node of a region replaces the others.
    able.sort_by_cached_key(|node| stable_hash(node.node.as_str()));
    let leader = |node: &Announcement| {
        (
            node.region.clone(),
            Leader { node: node.node.clone(), region_hash: stable_hash(node.region.as_str()) },
        )
    };
    Leaders(able.into_iter().map(leader).collect())
}

impl Leaders {
    pub fn of(&self, region: &RegionName) -> Option<&NodeName> {
        self.0.get(region).map(|leader| &leader.node)
    }

    pub fn nodes(&self) -> impl Iterator<Item = &NodeName> {
        self.0.values().map(|leader| &leader.node)
    }

    /// Returns the node that orders the certificates of a host.
    pub fn orderer(&self, host: &Host) -> Option<&NodeName> {
        let receiving = host.ordering_regions.iter().filter_map(|region| self.0.get(region));
        let rank = |leader: &&Leader| (leader.region_hash ^ host.hash).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        receiving.max_by_key(rank).map(|leader| &leader.node)
    }
}
