//! Tracks the regions that this node cannot reach. The node reports them to the name servers, which then avoid its addresses for
//! the tenants that are served only there.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::Fleet;
use serde::{Deserialize, Serialize};

/// The 32-bit FNV-1a hash of a region's name. Positions differ between fleet documents, and the names of all regions
/// would not fit into an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RegionKey(u32);

impl RegionKey {
    pub fn of(region: &RegionName) -> Self {
        let step = |hash: u32, byte: u8| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        Self(region.as_str().bytes().fold(0x811c_9dc5, step))
    }
}

/// Since when each of the regions that do not respond to this node has been silent.
#[derive(Debug, Default)]
pub struct Reach(BTreeMap<RegionKey, Moment>);

impl Reach {
    /// Returns the regions that have not responded for a while, in the order of their keys.
    pub fn update(
        &mut self,
        fleet: &Fleet,
        responds: impl Fn(RegionIndex) -> bool,
        now: Moment,
    ) -> Vec<RegionKey> {
        let regions = fleet.regions.iter().enumerate();
        let silent = regions.filter(|(at, _)| RegionIndex::new(*at).is_some_and(|region| !responds(region)));
        let keys = silent.map(|(_, region)| RegionKey::of(&region.name));
        self.0 = keys.map(|key| (key, self.0.get(&key).copied().unwrap_or(now))).collect();
        self.0.iter().filter(|(_, since)| now.since(**since) >= PATIENCE).map(|(key, _)| *key).collect()
    }
}

/// Resolvers keep an answer for its TTL, so a suspicion or the search for a detour must not change it.
const PATIENCE: Duration = Duration::from_secs(3);
