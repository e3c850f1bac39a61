//! Selects the peers that a node of a large fleet probes often: those of the regions that it sends requests to, and a few of
//! the regions that it would fail over to.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_atomics::{Moment, PeerId};

use super::member::Member;
use crate::mesh::Condition;

/// Why the region of a peer matters to this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerUse {
    /// It gets requests or connections.
    Current,
    /// It would get requests if their region failed.
    Next,
}

/// The regions with a use in the last [`USE_LIFETIME`].
#[derive(Debug, Default)]
pub(super) struct RegionUses {
    /// When each was last used.
    current: BTreeMap<RegionName, Moment>,
    next: BTreeMap<RegionName, Standby>,
}

#[derive(Debug)]
struct Standby {
    named_at: Moment,
    /// Selects the peers that stand by. It differs between nodes, so that they do not all select the same.
    offset: usize,
}

impl RegionUses {
    pub(super) fn record(&mut self, region: &RegionName, how: PeerUse, now: Moment) {
        match how {
            PeerUse::Current => {
                self.current.insert(region.clone(), now);
            }
            PeerUse::Next => {
                let new = Standby { named_at: now, offset: (now.as_micros() / 1_000 % 1_000) as usize };
                self.next.entry(region.clone()).or_insert(new).named_at = now;
            }
        }
    }

    /// Returns the time since the last use of `region`, up to [`USE_LIFETIME`].
    pub(super) fn unused_for(&self, region: &RegionName, now: Moment) -> Duration {
        self.current.get(region).map_or(USE_LIFETIME, |at| now.since(*at))
    }

    /// Returns all peers of the regions in use, and a few of those that are next. If one of these fails, all of its region
    /// are needed, because that may have failed as a whole.
    pub(super) fn needed(&mut self, members: &BTreeMap<PeerId, Member>, now: Moment) -> BTreeSet<PeerId> {
        self.current.retain(|_, at| now.since(*at) < USE_LIFETIME);
        self.next.retain(|_, standby| now.since(standby.named_at) < USE_LIFETIME);
        let used = members.iter().filter(|(_, member)| self.current.contains_key(&member.region));
        let mut needed: BTreeSet<_> = used.map(|(id, _)| *id).collect();
        for (region, standby) in &self.next {
            let of_region = members.iter().filter(|(_, member)| member.region == *region);
            let has_suspect =
                of_region.clone().any(|(_, member)| member.peer.condition() == Condition::Suspect);
            let usable = of_region.filter(|(_, member)| member.peer.condition() == Condition::Usable);
            let usable: Vec<_> = usable.map(|(id, _)| *id).collect();
            let first = standby.offset.checked_rem(usable.len()).unwrap_or(0);
            let count = if has_suspect { usable.len() } else { STANDBY_PEERS_MAX };
            needed.extend(usable.iter().cycle().skip(first).take(count));
        }
        needed
    }
}

/// Up to this number of members, a node probes all of its peers often, which takes about 500 datagrams a second.
pub const SMALL_FLEET_NODES_MAX: usize = 40;
/// How long a region counts as used, or as the next one, after that was last reported.
const USE_LIFETIME: Duration = Duration::from_secs(30);
/// Leaves a choice of two to the first requests after a failover.
const STANDBY_PEERS_MAX: usize = 2;
