//! Counts the live nodes of each region, for budgets that are divided into equal shares among the nodes of only some regions.

use std::collections::BTreeMap;

use graticule_node_base::{RegionIndex, RegionSet};

/// Numbers of live nodes by region.
///
/// Equal shares leave out the nodes that are known to be elsewhere, instead of counting those inside. So a node
/// that is cut off never takes a larger share because it sees fewer nodes.
#[derive(Debug, Clone, Default)]
pub struct Census(BTreeMap<RegionIndex, u32>);

impl Census {
    /// Returns the number of nodes outside of `regions`, where `None` stands for all regions.
    pub fn outside(&self, regions: Option<&RegionSet>) -> u32 {
        let Some(regions) = regions else { return 0 };
        self.0.iter().filter(|(region, _)| !regions.contains(**region)).map(|(_, nodes)| nodes).sum()
    }
}

impl FromIterator<RegionIndex> for Census {
    /// Takes the region of each node.
    fn from_iter<I: IntoIterator<Item = RegionIndex>>(regions: I) -> Self {
        let mut census = Self::default();
        for region in regions {
            *census.0.entry(region).or_default() += 1;
        }
        census
    }
}
