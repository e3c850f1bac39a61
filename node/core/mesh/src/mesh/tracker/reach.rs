//! Tracks which other regions are reachable, because losing the last node of a region is an outage.

use std::collections::BTreeSet;

use graticule_gossip_core::RegionName;

use super::event::{Events, MeshEvent};
use super::member::Member;
use crate::mesh::Condition;

/// The regions that were reachable at the last update.
#[derive(Debug, Default)]
pub(super) struct ReachableRegions(BTreeSet<RegionName>);

impl ReachableRegions {
    /// Emits an event for each region other than `here` that has become reachable or unreachable since
    /// the last update.
    ///
    /// A region is reachable if it has a usable or suspected member; a suspected one may still respond.
    pub(super) fn update<'m>(
        &mut self,
        here: &RegionName,
        members: impl Iterator<Item = &'m Member>,
        events: &mut Events,
    ) {
        let is_reachable = |member: &&Member| {
            matches!(member.peer.condition(), Condition::Usable | Condition::Suspect)
                && member.region != *here
        };
        let reachable: BTreeSet<_> = members.filter(is_reachable).map(|member| &member.region).collect();
        if reachable.iter().copied().eq(&self.0) {
            return;
        }
        let lost = self.0.iter().filter(|region| !reachable.contains(region));
        lost.for_each(|region| events.push(MeshEvent::RegionLost { region: region.clone() }));
        let new = reachable.iter().filter(|region| !self.0.contains(**region));
        new.for_each(|region| events.push(MeshEvent::RegionReached { region: (*region).clone() }));
        self.0 = reachable.into_iter().cloned().collect();
    }
}
